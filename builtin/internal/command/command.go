// Package command runs the commands that an administrator has installed for the exec
// built-ins. A caller selects one by name and controls none of its command line.
package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/runner"
)

// Exit codes of the Nagios plugin API.
const (
	OK = iota
	Warning
	Critical
	Unknown
)

const (
	// maxOutput is how much of each stream is kept. It exceeds the host's limit, so that
	// the host can mask a secret at its own cut.
	maxOutput = 80 << 10
	// pipeGrace is how long to read output that a background child keeps open.
	pipeGrace = 200 * time.Millisecond
)

// safeValue cannot be an option, a path or shell syntax, even in a careless script.
var safeValue = regexp.MustCompile(`^(?:[A-Za-z0-9:][A-Za-z0-9._:+-]{0,300}|\[[0-9a-f:.]+\]:\d+|)$`)

// A Command is ready to run.
type Command struct {
	external.Command
	dir *external.Dir
}

// Find reads an installed command.
func Find(name string) (c Command, err error) {
	path := os.Getenv(plugins.CommandDirEnv)
	if path == "" {
		return c, errors.New("commands require a plugin directory; set plugins.dir")
	}
	if c.dir, err = external.Open(external.Options{Dir: path}); err == nil {
		c.Command, err = c.dir.Command(name)
	}
	return c, err
}

// Expand returns the command's arguments with their placeholders replaced.
func (c Command) Expand(values map[string]string) (args []string, err error) {
	for name, value := range values {
		if !safeValue.MatchString(value) {
			return nil, fmt.Errorf("%s %.64q cannot be passed to a command: it must start with a letter or digit and contain only those and ._:+-", name, value)
		}
	}
	for _, arg := range c.Args {
		args = append(args, external.Placeholder.ReplaceAllStringFunc(arg, func(match string) string {
			value, ok := values[strings.Trim(match, "{}")]
			if !ok {
				err = fmt.Errorf("command %s uses %s, which this kind of check does not provide", c.Name, match)
			}
			return value
		}))
	}
	return args, err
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

// A Result is the outcome of a command that exited by itself.
type Result struct {
	Code           int
	Stdout, Stderr string
}

// FirstLine is the first line of stdout that is not blank.
func (r Result) FirstLine() string { return firstLine(r.Stdout) }

// Summary is the exit code and status line, without Nagios performance data.
func (r Result) Summary() string {
	status := performanceData.ReplaceAllString(cmp.Or(r.FirstLine(), firstLine(r.Stderr)), "")
	return strings.TrimSuffix(fmt.Sprintf("exit code %d: %s", r.Code, status), ": ")
}

var performanceData = regexp.MustCompile(`\s*\|[^|=]+=-?[\d.].*$`)

func firstLine(s string) string {
	first, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return strings.TrimSpace(first)
}

// Run runs a verified copy of the command without a shell, and kills its process group
// when it exits or ctx ends. values become placeholders and DONA_CHECK_* variables.
func (c Command) Run(ctx context.Context, values map[string]string) (Result, error) {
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
	program, sealed, err := c.dir.OpenCommand(c.Command, private)
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = program.Close() }()

	path := "/proc/self/fd/3"
	if !sealed {
		path = program.Name()
	}
	for {
		cmd := exec.CommandContext(ctx, path, args...)
		cmd.Args[0], cmd.Dir, cmd.Env = c.Program, private, runner.Environment(private, "info", env)
		cmd.ExtraFiles = []*os.File{program}
		// A concurrent fork briefly keeps a fresh copy open for writing.
		if result, err := c.execute(ctx, cmd); !errors.Is(err, syscall.ETXTBSY) {
			return result, err
		}
		time.Sleep(2 * time.Millisecond)
	}
}

func (c Command) execute(ctx context.Context, cmd *exec.Cmd) (Result, error) {
	var stdout, stderr capped
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &stdout, &stderr, pipeGrace
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Start(); err != nil {
		return Result{}, fmt.Errorf("cannot start command %s or its interpreter: %w", c.Name, err)
	}
	err := cmd.Wait()
	_ = cmd.Cancel()
	switch {
	case cmd.ProcessState != nil && cmd.ProcessState.Exited():
		return Result{Code: cmd.ProcessState.ExitCode(), Stdout: string(stdout), Stderr: string(stderr)}, nil
	case ctx.Err() != nil:
		return Result{}, fmt.Errorf("timeout: command %s did not finish: %w", c.Name, ctx.Err())
	}
	return Result{}, fmt.Errorf("command %s: %w", c.Name, err)
}

// capped keeps the beginning of a stream and discards the rest.
type capped []byte

func (c *capped) Write(p []byte) (int, error) {
	*c = append(*c, p[:min(len(p), maxOutput-len(*c))]...)
	return len(p), nil
}
