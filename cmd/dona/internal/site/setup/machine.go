package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

// A Machine is the system that setup inspects and changes.
type Machine struct {
	root   string // of the file system
	https  string // where the proxy accepts TLS connections
	run    func(ctx context.Context, env []string, command ...string) (stdout string, err error)
	listen func(address string) (io.Closer, error)
	lookup func(ctx context.Context, name string) ([]string, error)

	tryBrowser func(context.Context) error
}

// Open returns this machine, and keeps other runs from changing it until lock is closed.
func Open() (m *Machine, lock io.Closer, err error) {
	m = &Machine{
		root: "/", https: "127.0.0.1:443", run: runCommand, lookup: net.DefaultResolver.LookupHost, tryBrowser: tryBrowser,
		listen: func(address string) (io.Closer, error) { return net.Listen("tcp", address) },
	}
	switch {
	case !m.exists("/run/systemd/system"):
		return nil, nil, errors.New("dona setup requires a Linux machine that runs systemd")
	case !m.exists(runTemplate):
		return nil, nil, errors.New("dona setup requires the dodona deb or rpm package; see docs/install.md")
	case os.Geteuid() != 0:
		return nil, nil, errors.New("dona setup requires root; run it with sudo")
	}
	if lock, err = net.Listen("unix", "@dona-setup"); err != nil { // the kernel releases it after a crash
		return nil, nil, fmt.Errorf("another dona setup is running: %w", err)
	}
	return m, lock, nil
}

// runCommand ignores the caller's environment, whose DONA_ variables may be for another cluster.
func runCommand(ctx context.Context, env []string, command ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "/usr/bin/env", command...) // env searches the PATH below
	cmd.Dir, cmd.Env = "/", append([]string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}, env...)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		message := strings.TrimPrefix(strings.Join(strings.Fields(string(exit.Stderr)), " "), "dona: ")
		err = errors.New(cmp.Or(message, command[0]+": "+exit.Error()))
	}
	return strings.TrimSpace(string(out)), err
}

func (m *Machine) do(ctx context.Context, command ...string) error {
	_, err := m.run(ctx, nil, command...)
	return err
}

// as returns a command line that runs as another user.
func as(user string, command ...string) []string {
	return append([]string{"runuser", "-u", user, "--"}, command...)
}

// asOperator returns a dona command with the admin identity of this machine's host.
func asOperator(args ...string) []string {
	return as(hostUser, slices.Concat([]string{"dona"}, args, []string{"--identity", operatorDir})...)
}

func (m *Machine) active(ctx context.Context, unit string) bool {
	return m.do(ctx, "systemctl", "is-active", unit) == nil
}

// log returns the lines of a unit that a flag of journalctl selects, if they are available.
func (m *Machine) log(ctx context.Context, unit, selection string) []string {
	out, _ := m.run(ctx, nil, "journalctl", "--quiet", "--output=cat", "--boot", selection, "_SYSTEMD_UNIT="+unit)
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' })
}

func (m *Machine) path(name string) string { return filepath.Join(m.root, name) }

func (m *Machine) exists(name string) bool {
	_, err := os.Lstat(m.path(name))
	return err == nil
}

func (m *Machine) read(name string) (string, error) {
	data, err := os.ReadFile(m.path(name))
	return string(data), err
}

// readHostFile reads a file in hostDir. It follows no link out of that directory, which an
// unprivileged user owns.
func (m *Machine) readHostFile(name string) ([]byte, error) {
	dir, err := os.OpenRoot(m.path(hostDir))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.ReadFile(strings.TrimPrefix(name, hostDir+"/"))
}

func (m *Machine) write(name, text string, mode os.FileMode) error {
	path := m.path(name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(path, []byte(text)); err != nil {
		return err
	}
	return os.Chmod(path, mode)
}
