package external

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/internal/protocol/handshake"
	"github.com/dodona-project/dodona/internal/text/shellword"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/image"
	"github.com/dodona-project/dodona/plugins/lock"
)

// A dropped file was copied into the directory instead of being installed. It is DIR/<name>, or
// DIR/<name>/<name> for a script with its dependencies.

// copyTime is how long a dropped file must stay unchanged before it counts as completely copied.
const copyTime = time.Second

var errCopying = errors.New("is still being copied")

// A drop is what the directory remembers about a dropped file.
type drop struct {
	state string    // from stateOf
	since time.Time // when that state was first seen

	scanned   string // the state in which it was searched for the cookie
	hasCookie bool
}

// droppedFile returns the path, relative to the directory, of the dropped file with this name, or "".
func (d *Dir) droppedFile(name string) string {
	info, err := os.Stat(filepath.Join(d.path, name))
	switch {
	case err != nil && absent(filepath.Join(d.path, name)):
		return ""
	case err != nil, info.Mode().IsRegular():
		return name
	case !info.IsDir(), absent(filepath.Join(d.path, name, name)):
		return ""
	}
	return path.Join(name, name)
}

// isDropped reports whether a name has a dropped file and no installed version.
func (d *Dir) isDropped(name string) bool {
	if d.droppedFile(name) == "" {
		return false
	}
	_, err := d.newestOfAny(name)
	return err != nil
}

// isListedDrop is isDropped for the list. Outside a dedicated directory, a file that is not
// executable is probably no plugin, so it is only logged.
func (d *Dir) isListedDrop(name string) bool {
	if !d.isDropped(name) {
		return false
	}
	info, err := os.Stat(filepath.Join(d.path, d.droppedFile(name)))
	return d.dedicated || err != nil || info.Mode()&0o111 != 0
}

// noteDeleted reports whether a name had a dropped file that no longer exists. It then forgets that
// file's kind, which the next file of that name must not inherit.
func (d *Dir) noteDeleted(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, seen := d.drops[name]; !seen || !absent(filepath.Join(d.path, name)) {
		return false
	}
	delete(d.said, name)
	return true
}

// installCommand returns the command that installs and pins an entry of the directory.
func (d *Dir) installCommand(entry string) string {
	return "dona plugin install --lock --plugin-dir " + shellword.Quote(d.path) + " " + shellword.Quote(filepath.Join(d.path, entry))
}

// notInstalled is the error for a dropped file that this host does not run.
func (d *Dir) notInstalled(name string) error {
	command := d.installCommand(name)
	entry := filepath.Join(d.path, d.droppedFile(name))
	if info, err := os.Stat(entry); err == nil && info.Mode()&0o111 == 0 {
		command = "chmod +x " + shellword.Quote(entry) + " && " + command
	}
	if unix.Access(entry, unix.R_OK) != nil { // root copied it, but the command reads it as the host's user
		command = "chmod -R a+rX " + shellword.Quote(filepath.Join(d.path, name)) + " && " + command
	}
	return errors.New("not installed; review the file, then run: " + command)
}

// openDropped opens a dropped file if it may run without a pin. With wait, it gives a file that
// was just written the time to prove that it is complete.
func (d *Dir) openDropped(ctx context.Context, name string, wait bool) (*file, error) {
	if !d.unpinned {
		return nil, d.notInstalled(name)
	}
	d.mu.Lock()
	if _, seen := d.drops[name]; !seen { // for noteDeleted, also if it cannot be opened
		d.drops[name] = drop{}
	}
	d.mu.Unlock()
	rel := d.droppedFile(name)
	f, err := d.openWith(cmp.Or(rel, name), d.droppedTrust())
	if err != nil {
		return nil, err
	}
	f.dropped = true
	if f.script && rel == name { // its directory is the plugin directory, which must not be copied
		f.script, f.loneScript = false, true
	}
	remaining, err := d.checkDropped(name, f)
	if err == nil {
		return f, nil
	}
	_ = f.Close()
	if !wait || !errors.Is(err, errCopying) {
		return nil, err
	}
	select {
	case <-time.After(remaining):
	case <-ctx.Done():
	}
	return d.openDropped(ctx, name, false)
}

// checkDropped returns errCopying, with the time to wait, for a file that has just changed.
func (d *Dir) checkDropped(name string, f *file) (remaining time.Duration, err error) {
	state, settled, err := stateOf(f)
	if err != nil {
		return 0, err
	}
	d.mu.Lock()
	known := d.drops[name]
	if known.state != state {
		known.state, known.since = state, time.Now()
		d.drops[name] = known
	}
	d.mu.Unlock()
	// The file's own time is not enough, because a mounted file system may have another clock.
	if remaining = copyTime - time.Since(known.since); !settled && remaining > 0 {
		return remaining, fmt.Errorf("%s %w", f.path, errCopying)
	}
	if d.dedicated {
		return 0, nil
	}
	if known.scanned != state {
		known.scanned, known.hasCookie = state, hasCookie(f)
		d.mu.Lock()
		d.drops[name] = known
		d.mu.Unlock()
	}
	if !known.hasCookie {
		return 0, d.notInstalled(name)
	}
	return 0, nil
}

// hasCookie recognizes a plugin without running it, by the handshake's cookie in the file or, for a
// script with a directory, in a file next to it.
func hasCookie(f *file) bool {
	if !f.script {
		return containsCookie(f)
	}
	entries, _ := os.ReadDir(f.folder) // an unreadable directory is not recognized
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		sibling, err := os.Open(filepath.Join(f.folder, e.Name()))
		if err != nil {
			continue
		}
		found := containsCookie(sibling)
		_ = sibling.Close()
		if found {
			return true
		}
	}
	return false
}

func containsCookie(f io.ReaderAt) bool {
	const step = 1 << 20
	cookie := []byte(handshake.CookieValue)
	chunk := make([]byte, step+len(cookie))
	for offset := int64(0); offset < image.MaxSize; offset += step {
		n, err := f.ReadAt(chunk, offset)
		if bytes.Contains(chunk[:n], cookie) {
			return true
		}
		if err != nil {
			break
		}
	}
	return false
}

// droppedTrust accepts group-writable files in a directory that only its owner can enter. Many
// systems give users the umask 002, and cp keeps that mode.
func (d *Dir) droppedTrust() trustFunc {
	if info, err := os.Stat(d.path); err != nil || info.Mode().Perm()&0o077 != 0 {
		return trusted
	}
	return func(full string, info fs.FileInfo) error { return trusted(full, unreachable{info}) }
}

// unreachable describes a file that other users cannot write, whatever its mode.
type unreachable struct{ fs.FileInfo }

func (u unreachable) Mode() fs.FileMode { return u.FileInfo.Mode() &^ 0o022 }

// checkKind reports a dropped plugin as removed once its file is a plugin of another kind.
func (d *Dir) checkKind(id plugins.ID) error {
	d.mu.Lock()
	kind := d.said[id.Name]
	d.mu.Unlock()
	_, configured := (*d.named.Load())[id.Name]
	if configured || id.Kind == plugins.KindUnknown {
		return nil
	}
	if kind != "" && kind != id.Kind {
		return fmt.Errorf("%s is %w: its file is now of kind %s", id, plugins.ErrNotInstalled, kind)
	}
	return nil
}

// warnIgnored logs, once each, the entries that look like plugins but have no line of their own in
// the list. pinned includes the cluster's pins.
func (d *Dir) warnIgnored(pinned *lock.Lock) {
	now := map[string]string{}
	for _, entry := range d.entries(".") {
		if why := d.whyIgnored(entry, pinned); why != "" {
			now[entry] = why
		}
		if len(now) == MaxNames {
			break
		}
	}
	d.mu.Lock()
	before := d.ignored
	d.ignored = now
	d.mu.Unlock()
	for entry, why := range now {
		if before[entry] != why {
			d.log.Warn("ignoring a file in the plugin directory", "file", filepath.Join(d.path, entry), "reason", why)
		}
	}
}

func (d *Dir) whyIgnored(entry string, pinned *lock.Lock) string {
	if strings.HasPrefix(entry, ".") || strings.HasPrefix(entry, "_") {
		return ""
	}
	rel := d.droppedFile(entry)
	info, err := os.Stat(filepath.Join(d.path, cmp.Or(rel, entry)))
	if err != nil || !identityOf(info).settled() {
		return ""
	}
	valid := lock.ValidName(entry)
	executable := rel != "" && info.Mode()&0o111 != 0
	if !valid && executable {
		return "its name must be the plugin's name, which is " + lock.NameRule + "; rename it, or review it and run: " + d.installCommand(entry)
	}
	if !valid {
		return ""
	}
	version, noVersion := d.newestOfAny(entry)
	pin, isPinned := pinned.Entry(entry)
	lacksExecutable := rel == "" && noVersion != nil
	switch {
	case lacksExecutable && d.dedicated && len(d.entries(entry)) > 0:
		return "the directory has no executable named " + entry + "; copy the plugin's executable instead"
	case rel == "":
		return ""
	case noVersion == nil && !d.changedSince(info, path.Join(entry, version)):
		return "" // the source from which that version was installed
	case isPinned:
		return fmt.Sprintf("%s %s is pinned and takes precedence; to upgrade it, run: %s", entry, pin.Version, d.installCommand(rel))
	case noVersion == nil:
		return fmt.Sprintf("%s %s is installed and takes precedence; to upgrade it, run: dona plugin install --plugin-dir %s %s",
			entry, version, shellword.Quote(d.path), shellword.Quote(filepath.Join(d.path, rel)))
	case !d.isListedDrop(entry):
		return "not executable, and " + d.notInstalled(entry).Error()
	}
	return ""
}

// changedSince reports whether a file changed after an entry of the directory did.
func (d *Dir) changedSince(info fs.FileInfo, rel string) bool {
	other, err := os.Stat(filepath.Join(d.path, rel))
	if err != nil {
		return true
	}
	changed, otherChanged := identityOf(info).changed, identityOf(other).changed
	return changed.Nano() > otherChanged.Nano()
}
