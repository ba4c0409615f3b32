// Package command runs the commands that an administrator has installed for the exec
// built-ins. A caller selects one by name and controls none of its command line.
package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/spec/placeholder"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/image"
	"github.com/dodona-project/dodona/plugins/restrict"
	"github.com/dodona-project/dodona/plugins/runner"
)

// MaxConcurrency is how many commands an exec built-in runs concurrently.
const MaxConcurrency = 64

// Exit codes of the Nagios plugin API.
const (
	OK = iota
	Warning
	Critical
	Unknown
)

const (
	// maxOutput is how much of each end of a stream is kept. It exceeds the host's limit, so that
	// the host can mask a secret at its own cut.
	maxOutput = 80 << 10
	// pipeGrace is how long to read output that a background child keeps open.
	pipeGrace = 200 * time.Millisecond
	// termGrace is the time between SIGTERM and SIGKILL for a command that is cancelled.
	termGrace = 3 * time.Second
	// returnGrace is how much of that Run waits for. A host treats a plugin that answers much
	// later than its deadline as stuck.
	returnGrace = 100 * time.Millisecond
)

// safeValue cannot be an option, a path or shell syntax, even in a careless script.
var safeValue = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:[A-Za-z0-9:][A-Za-z0-9._:+-]{0,300}|\[[0-9A-Fa-f:.]+\]:\d+|)$`)
})

// A Command is ready to run.
type Command struct {
	external.Command
	dir *external.Dir

	// Files has the content of JSON files, by name. DONA_CHECK_<NAME>_FILE has the path of each
	// that is not nil.
	Files map[string]map[string]any
	// Site is the public origin of the service, or "" if that is unknown. It is nil for a probe.
	Site *string
}

// Find reads an installed command.
func Find(name string) (c Command, err error) {
	path := os.Getenv(plugins.CommandDirEnv)
	if path == "" {
		return c, errors.New("commands require a plugin directory; set plugins.dir, or pass --plugin-dir to dona plugin call")
	}
	o := external.Options{Dir: path}
	if managed := os.Getenv(plugins.ManagedDirEnv); managed != "" {
		o.Managed, _ = external.Open(external.Options{Dir: managed}) // local commands work without it
	}
	if c.dir, err = external.Open(o); err == nil {
		c.Command, err = c.dir.Command(name)
	}
	return c, err
}

// Expand returns the command's arguments with their placeholders replaced.
func (c Command) Expand(values map[string]string) (args []string, err error) {
	for name, value := range values {
		parts := []string{value}
		if strings.HasSuffix(name, "_addresses") {
			parts = strings.Split(value, " ")
		}
		if slices.ContainsFunc(parts, func(part string) bool { return !safeValue().MatchString(part) }) {
			return nil, fmt.Errorf("%s %.64q cannot be passed to a command: it must start with a letter or digit and contain only those and ._:+-", name, value)
		}
	}
	for _, arg := range c.Args {
		expanded, unknown := placeholder.Expand(arg, values, nil)
		// An installed command may have other text in braces, which is a literal argument.
		if match := external.Placeholder.FindString(expanded); unknown != nil && match != "" {
			return nil, fmt.Errorf("command %s uses %s, which this kind of check does not provide", c.Name, match)
		}
		args = append(args, expanded)
	}
	return args, nil
}

// Environment returns the variables that the command inherits from the plugin.
func (c Command) Environment() (map[string]string, error) {
	// The socket directory marks descendants, which the host kills if the plugin dies.
	env := map[string]string{"PLUGIN_UNIX_SOCKET_DIR": os.Getenv("PLUGIN_UNIX_SOCKET_DIR")}
	for _, name := range c.Env {
		var set bool
		if env[name], set = os.LookupEnv(name); !set {
			return nil, fmt.Errorf("command %s requires %s in the exec plugin's env setting", c.Name, name)
		}
	}
	return env, nil
}

// A Result is the outcome of a command. Unless that exited by itself, only Transcript is set.
type Result struct {
	Code           int
	Stdout, Stderr string // the start of each stream, from which the verdict is read
	Transcript     Transcript
}

// A Transcript has the start and the end of each stream.
type Transcript struct{ Stdout, Stderr string }

// FirstLine is the first line of stdout that is not blank.
func (r Result) FirstLine() string { return firstLine(r.Stdout) }

// nodeCrash finds the cause in the report of an uncaught exception, which ends with a version.
var nodeCrash = regexp.MustCompile(`(?m)^(\w*Error\b.*)(?s:.*)^Node\.js v.*\z`)

// LastError is the last line of stderr that is not blank. A traceback has its cause there.
func (r Result) LastError() string {
	text := strings.TrimSpace(r.Stderr)
	if m := nodeCrash.FindStringSubmatch(text); m != nil {
		return m[1]
	}
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

// Summary is the exit code and status line, without Nagios performance data.
func (r Result) Summary() string {
	status := performanceData.ReplaceAllString(cmp.Or(r.FirstLine(), r.LastError()), "")
	return strings.TrimSuffix(fmt.Sprintf("exit code %d: %s", r.Code, status), ": ")
}

var performanceData = regexp.MustCompile(`\s*\|[^|=]+=-?[\d.].*$`)

func firstLine(s string) string {
	first, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return strings.TrimSpace(first)
}

// Run runs a verified copy of the command without a shell, and kills its process group
// when it exits. values become placeholders and DONA_CHECK_* variables. When ctx ends, the
// group gets SIGTERM and time to clean up, which may continue after Run has returned.
func (c Command) Run(ctx context.Context, values map[string]string) (Result, error) {
	var out output
	result, err := c.await(ctx, values, &out)
	result.Transcript = out.transcript(err != nil)
	return result, err
}

// await returns when the command has exited, or shortly after ctx has ended.
func (c Command) await(ctx context.Context, values map[string]string, out *output) (Result, error) {
	var result Result
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		result, err = c.run(ctx, values, out)
	}()
	select {
	case <-done:
		return result, err
	case <-ctx.Done():
	}
	select {
	case <-done:
		return result, err
	case <-time.After(returnGrace):
		return Result{}, c.timeout(ctx)
	}
}

func (c Command) timeout(ctx context.Context) error {
	return fmt.Errorf("timeout: command %s did not finish: %w", c.Name, ctx.Err())
}

func (c Command) run(ctx context.Context, values map[string]string, out *output) (Result, error) {
	args, err := c.Expand(values)
	if err != nil {
		return Result{}, err
	}
	env, err := c.Environment()
	if err != nil {
		return Result{}, err
	}
	for name, value := range values {
		env["DONA_CHECK_"+strings.ToUpper(name)] = value
	}
	private, err := os.MkdirTemp("", "exec")
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = os.RemoveAll(private) }()
	if err := cmp.Or(c.writeFiles(private, env), c.writeSite(private, env)); err != nil {
		return Result{}, err
	}
	program, sealed, err := c.dir.OpenCommand(c.Command, private)
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = program.Close() }()

	path := "/proc/self/fd/3"
	if !sealed {
		path = program.Name()
	} else if needsRealPath(program) {
		path = filepath.Join(private, "check"+filepath.Ext(c.Program))
		if _, err := image.CopyFile(program, path); err != nil {
			return Result{}, err
		}
	}
	variables := runner.Environment(private, "info", env)
	if _, explicit := env[nodeCA]; !explicit && setsNodeCA(program) {
		variables = slices.DeleteFunc(variables, func(entry string) bool { return strings.HasPrefix(entry, nodeCA+"=") })
	}
	for {
		cmd := exec.Command(path, args...)
		cmd.Args[0], cmd.Dir, cmd.Env = c.Program, private, variables
		cmd.ExtraFiles = []*os.File{program}
		// A concurrent fork briefly keeps a fresh copy open for writing.
		if result, err := c.execute(ctx, cmd, out); !errors.Is(err, syscall.ETXTBSY) {
			return result, err
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// nodeCA is derived from SSL_CERT_FILE.
const nodeCA = "NODE_EXTRA_CA_CERTS"

// setsNodeCA reports whether a script that starts Node.js mentions nodeCA. It may set that only as
// a default, which the derived value would replace.
func setsNodeCA(program io.ReaderAt) bool {
	head := make([]byte, 64<<10)
	n, _ := program.ReadAt(head, 0) // it may be shorter
	text := string(head[:n])
	return strings.HasPrefix(text, "#!") && strings.Contains(text, nodeCA) && !nodeScript.MatchString(text)
}

var nodeScript = regexp.MustCompile(`^#!.*[/ ]node(js)?\s`)

// needsRealPath reports whether a script is for Node.js, which resolves symbolic links and so
// cannot open a file in memory through /proc.
func needsRealPath(program io.ReaderAt) bool {
	head := make([]byte, 256)
	n, _ := program.ReadAt(head, 0) // it may be shorter
	return nodeScript.Match(head[:n])
}

// writeComparison uses a file because the comparison can exceed the size limit of a variable.
func (c Command) writeFiles(dir string, env map[string]string) error {
	for name, document := range c.Files {
		if document == nil {
			continue
		}
		content, err := json.Marshal(document)
		if err != nil {
			return err
		}
		path := filepath.Join(dir, ".dona-"+name+".json")
		env["DONA_CHECK_"+strings.ToUpper(name)+"_FILE"] = path
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// start hides the host's keys and data from the command, if the host has named them.
func start(cmd *exec.Cmd) error {
	text := os.Getenv(plugins.HiddenEnv)
	if text == "" {
		return cmd.Start()
	}
	var hidden restrict.Hidden
	if err := json.Unmarshal([]byte(text), &hidden); err != nil {
		return fmt.Errorf("%s: %w", plugins.HiddenEnv, err)
	}
	return restrict.Rules{Hidden: hidden.Allowing(cmd.Dir)}.Start(cmd, "/proc/self/exe")
}

func (c Command) execute(ctx context.Context, cmd *exec.Cmd, out *output) (Result, error) {
	if ctx.Err() != nil {
		return Result{}, c.timeout(ctx)
	}
	stdout, err := newStream(&out.stdout)
	if err != nil {
		return Result{}, fmt.Errorf("cannot start command %s: %w", c.Name, err)
	}
	defer stdout.close()
	stderr, err := newStream(&out.stderr)
	if err != nil {
		return Result{}, fmt.Errorf("cannot start command %s: %w", c.Name, err)
	}
	defer stderr.close()
	cmd.Stdout, cmd.Stderr = stdout.w, stderr.w
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := start(cmd); err != nil {
		return Result{}, fmt.Errorf("cannot start command %s or its interpreter: %w", c.Name, err)
	}
	signal := func(s syscall.Signal) (delivered bool) { return childproc.SignalGroup(cmd.Process.Pid, s) }
	defer signal(syscall.SIGKILL)
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case err := <-exited:
		deadline := time.Now().Add(pipeGrace)
		result := Result{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.finish(deadline), Stderr: stderr.finish(deadline)}
		if cmd.ProcessState == nil || !cmd.ProcessState.Exited() {
			return Result{}, fmt.Errorf("command %s: %w", c.Name, err)
		}
		return result, nil
	case <-ctx.Done(): // the exit code of a signal handler is not a result
		signal(syscall.SIGTERM)
		for end := time.Now().Add(termGrace); signal(0) && time.Now().Before(end); {
			time.Sleep(10 * time.Millisecond)
		}
		return Result{}, c.timeout(ctx)
	}
}
