package external

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
	"github.com/dodona-project/dodona/plugins/image"
	"github.com/dodona-project/dodona/plugins/lock"
)

// A command is stored as DIR/_commands/NAME/command.json, next to a copy of its program
// that is named by its digest. No plugin can have that directory's name.
const (
	commandsDir  = "_commands"
	manifestName = "command.json"
	maxManifest  = 64 << 10
)

// Placeholder matches a variable in a command's argument, such as {{host}}.
var Placeholder = regexp.MustCompile(`\{\{\w+\}\}`)

var placeholders = append([]string{"host", "hostname", "port", "address"}, slices.Sorted(maps.Keys(placeholder.Values(nil, time.Time{})))...)

// A Command is a pinned program with fixed arguments, for the exec built-ins.
type Command struct {
	Name     string         `json:"name"`
	Program  string         `json:"program"` // original file name, used as argv[0]
	Digest   string         `json:"digest"`
	Args     []string       `json:"args,omitempty"`
	Env      []string       `json:"env,omitempty"`      // variables passed on from the plugin's env setting
	Networks []netip.Prefix `json:"networks,omitempty"` // the only ones that it may probe, if any
}

func (c Command) file() string { return strings.TrimPrefix(c.Digest, "sha256:") }

func checkName(name string) error {
	if !lock.ValidName(name) {
		return fmt.Errorf("name %.64q: must be %s", name, lock.NameRule)
	}
	return nil
}

// InstallCommand copies a program into the directory and pins it, atomically replacing
// a command of the same name. It sets Program and Digest, and runs nothing.
func (d *Dir) InstallCommand(ctx context.Context, from string, c Command) (Command, error) {
	if err := errors.Join(checkName(c.Name), checkProgram(from)); err != nil {
		return c, err
	}
	for _, p := range Placeholder.FindAllString(strings.Join(c.Args, " "), -1) {
		if name := strings.Trim(p, "{}"); !slices.Contains(placeholders, name) && name != "variant" && !strings.HasPrefix(name, "label_") {
			return c, fmt.Errorf("unknown placeholder %s: valid names are %s, variant and label_NAME", p, strings.Join(placeholders, ", "))
		}
	}
	if _, err := d.Pins(); err != nil {
		return c, err
	}
	stage, err := d.stage(ctx)
	if err != nil {
		return c, err
	}
	defer stage.remove()
	source, err := os.Open(from)
	if err != nil {
		return c, err
	}
	defer func() { _ = source.Close() }()
	c.Program = filepath.Base(from)
	copied := filepath.Join(stage.path, "program")
	if c.Digest, err = image.CopyFile(source, copied); err != nil {
		return c, fmt.Errorf("copy %s: %w", from, err)
	}
	manifest, _ := json.MarshalIndent(c, "", "  ")
	if len(manifest) >= maxManifest {
		return c, fmt.Errorf("the arguments exceed the limit of %d bytes", maxManifest)
	}
	release, err := d.hold(ctx)
	if err != nil {
		return c, err
	}
	defer release()
	rel := path.Join(commandsDir, c.Name)
	folder := filepath.Join(d.path, rel)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return c, err
	}
	if err := os.Rename(copied, filepath.Join(folder, c.file())); err != nil {
		return c, err
	}
	previous, _ := d.Command(c.Name) // kept for a check that has just read its manifest
	if err := atomicfile.Write(filepath.Join(folder, manifestName), append(manifest, '\n')); err != nil {
		return c, err
	}
	for _, name := range d.entries(rel) {
		if name != manifestName && name != c.file() && name != previous.file() {
			_ = os.Remove(filepath.Join(folder, name))
		}
	}
	return c, nil
}

func checkProgram(name string) error {
	if info, err := os.Stat(name); err != nil {
		return err
	} else if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", name)
	}
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	head, _ := io.ReadAll(io.LimitReader(f, 256))
	first, _, _ := strings.Cut(string(head), "\n")
	switch {
	case !isScript(&file{File: f}):
	case !strings.HasPrefix(first, "#!"):
		return fmt.Errorf("%s is not an executable or a script starting with #! (in UTF-8 without a byte order mark)", name)
	case strings.Contains(first, "\r"):
		return fmt.Errorf("%s has CR line endings; convert them to LF", name)
	}
	return nil
}

// Commands lists the names of the installed commands.
func (d *Dir) Commands() (names []string) {
	if d.managed != nil {
		names = d.managed.Commands()
	}
	if !absent(filepath.Join(d.path, commandsDir)) {
		names = append(names, d.entries(commandsDir)...)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !lock.ValidName(name) })
}

// Command reads the pin of a command.
func (d *Dir) Command(name string) (c Command, err error) {
	if err := checkName(name); err != nil {
		return c, err
	}
	full := d.commandSource(name).path
	for _, part := range []string{"", commandsDir, name, manifestName} {
		full = filepath.Join(full, part)
		info, err := os.Lstat(full)
		switch {
		case errors.Is(err, fs.ErrNotExist) && (d.managed != nil || !absent(filepath.Join(d.path, artifactsDir))):
			return c, fmt.Errorf("command %s is not installed; see dona plugin list and dona plugin cluster install --exec", name)
		case errors.Is(err, fs.ErrNotExist):
			return c, fmt.Errorf("command %s is not installed; see dona plugin install --exec", name)
		case err != nil:
			return c, err
		case part == manifestName && (!info.Mode().IsRegular() || info.Size() > maxManifest):
			return c, fmt.Errorf("%s is not a regular file of at most %d bytes", full, maxManifest)
		}
		if err := trusted(full, info); err != nil {
			return c, err
		}
	}
	text, err := os.ReadFile(full)
	if err != nil {
		return c, err
	}
	if json.Unmarshal(text, &c) != nil || c.Name != name || c.file() == "" {
		return c, fmt.Errorf("%s is corrupt; install the command again", full)
	}
	return c, nil
}

// OpenCommand returns a read-only copy of a command's program that has the pinned
// digest. The copy is in sealed memory or, failing that, a file in the private directory.
func (d *Dir) OpenCommand(c Command, private string) (program *os.File, sealed bool, err error) {
	f, err := d.commandSource(c.Name).open(path.Join(commandsDir, c.Name, c.file()))
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = f.Close() }()
	program, digest, err := image.Seal(f, c.Name)
	if sealed = !errors.Is(err, image.ErrNoSeals); !sealed {
		copied := filepath.Join(private, c.Name)
		if digest, err = image.CopyFile(f, copied); err == nil {
			program, err = os.Open(copied)
		}
	}
	if err == nil && digest != c.Digest {
		_ = program.Close()
		return nil, false, c.modified(digest)
	}
	return program, sealed, err
}

func (c Command) modified(actual string) error {
	return fmt.Errorf("command %s has the digest %s: expected %s; install it again", c.Name, actual, c.Digest)
}

func (d *Dir) verifyCommand(name string) (checked Checked) {
	c, err := d.Command(name)
	checked = Checked{Name: name, Version: "-", Kind: "command", Platform: d.platform, Expected: c.Digest}
	var f *file
	if err == nil {
		f, err = d.open(path.Join(commandsDir, name, c.file()))
	}
	if err == nil {
		defer func() { _ = f.Close() }()
		f.script = false // a command is one file, so its directory is not hashed
		if checked.Actual, err = d.lastSum(f); err == nil && checked.Actual != c.Digest {
			err = c.modified(checked.Actual)
		}
	}
	if err != nil {
		checked.Problem = err.Error()
	}
	return checked
}
