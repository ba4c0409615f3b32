// Package ship installs, starts and prunes the versions of a site that dona setup has prepared.
// It also runs other commands in those versions. dona ship and dona exec call it, and add the calls
// to the host.
//
// A version passes through Draft, ChooseName, Install, Migrate and Start. Each step can be
// interrupted and repeated, and none writes into an installed version.
package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const pollInterval = 200 * time.Millisecond

// A Site is one service on this machine. Its versions may be changed only under its Lock.
type Site struct {
	setup.Settings

	root   string // of the file system
	run    func(ctx context.Context, command ...string) (stdout string, err error)
	engine container.Engine
	note   func(text string)
	flush  func(dir *os.File) error
	unit   template
}

// Open returns a site of this machine. command names the caller in errors, and note gets the site's
// progress and warnings.
func Open(ctx context.Context, command, service string, note func(string)) (*Site, error) {
	if !exists("/run/systemd/system") {
		return nil, fmt.Errorf("%s runs on a server that dona setup has prepared, as in: ssh root@SERVER %[1]s", command)
	}
	if os.Geteuid() != 0 {
		return nil, fmt.Errorf("%s requires root; run it with sudo", command)
	}
	settings, err := setup.Lookup(service)
	if err != nil {
		return nil, err
	}
	// cron has a short PATH, in which the units' docker can be missing.
	if err := os.Setenv("PATH", strings.TrimPrefix(os.Getenv("PATH")+":"+setup.UnitPath, ":")); err != nil {
		return nil, err
	}
	s := &Site{Settings: settings, root: "/", run: runCommand, engine: container.NewEngine(engineEnv()), note: note, flush: flush}
	return s, s.readTemplate(ctx)
}

// engineEnv selects the local engine, which the units use, whichever one the caller has selected.
func engineEnv() []string { return append(os.Environ(), "DOCKER_HOST=", "DOCKER_CONTEXT=default") }

func runCommand(ctx context.Context, command ...string) (string, error) {
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %s", command[0], cmp.Or(strings.TrimSpace(string(exit.Stderr)), exit.Error()))
	}
	return strings.TrimSpace(string(out)), err
}

func (s *Site) do(ctx context.Context, command ...string) error {
	_, err := s.run(ctx, command...)
	return err
}

func (s *Site) warnf(format string, args ...any) { s.note("warning: " + fmt.Sprintf(format, args...)) }

func (s *Site) versionsDir() string { return filepath.Join(s.root, "srv", s.Service) }
func (s *Site) stateDir() string    { return filepath.Join(s.root, "etc/dona/ship", s.Service) }
func (s *Site) runtimeDir() string  { return filepath.Join(s.root, "run/dona-ship", s.Service) }

// SharedFile returns the settings file that every version reads.
func (s *Site) SharedFile() string { return filepath.Join(s.root, "etc/dona", s.Service+".env") }

// OwnFile returns the settings file of one version, which overrides the shared one.
func (s *Site) OwnFile(name string) string {
	return filepath.Join(s.root, "etc/dona", s.Service+"@"+name+".env")
}

// Dir returns the directory of a version.
func (s *Site) Dir(name string) string { return filepath.Join(s.versionsDir(), name) }

func exists(name string) bool {
	_, err := os.Lstat(name)
	return err == nil
}

var errLocked = errors.New("another process has the lock")

const (
	versionsLock = "versions.lock"
	draftsLock   = "drafts.lock"
)

// Lock waits until no other process is changing the site's versions. The kernel releases the lock
// if this process dies.
func (s *Site) Lock(ctx context.Context) (io.Closer, error) { return s.lock(ctx, versionsLock) }

func (s *Site) lock(ctx context.Context, name string) (io.Closer, error) {
	for attempt := 0; ; attempt++ {
		lock, err := s.tryLock(name)
		if !errors.Is(err, errLocked) {
			return lock, err
		}
		if attempt == 1 && name == versionsLock {
			s.note("wait for another dona ship " + s.Service)
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

func (s *Site) tryLock(name string) (io.Closer, error) {
	if err := os.MkdirAll(s.runtimeDir(), 0o700); err != nil {
		return nil, err
	}
	return openLocked(filepath.Join(s.runtimeDir(), name), os.O_CREATE)
}
