package ship

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

// A Task is a command that runs with the files or image, settings, user, network and volumes of an
// installed version. It has this process's standard streams. dona exec, migrations and workers are tasks.
type Task struct {
	Version   string
	Args      []string
	Container string // the name of its container, which replaces any other of that name; optional
}

// A launch describes a task's process to the operating system.
type launch struct {
	args, env []string
	dir       string
	uid, gid  int
	groups    []int
	umask     int
	terminal  bool // it gets a terminal of its own
}

// A Process is a task that has started.
type Process struct {
	Done     <-chan struct{}
	ExitCode int // valid after Done; 128 plus the signal that killed it

	pid       int
	site      *Site
	variables map[string]string
	container string // empty for a directory
}

// StartTask starts a task, which continues after ctx has ended. Its version is not pruned meanwhile.
func (s *Site) StartTask(ctx context.Context, t Task) (_ *Process, err error) {
	inUse, err := openShared(s.Dir(t.Version))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			inUse.Close()
		}
	}()
	l, err := s.describeLaunch(ctx, t.Version)
	if err != nil {
		return nil, err
	}
	done := make(chan struct{})
	p := &Process{Done: done, site: s, variables: parseEnviron(l.env)}
	if err := s.chooseCommand(ctx, t, l, p); err != nil {
		return nil, err
	}
	pid, wait, err := l.start()
	if err != nil {
		return nil, err
	}
	p.pid = pid
	go func() {
		defer close(done)
		defer inUse.Close()
		p.ExitCode = wait()
		if p.container == "" {
			return
		}
		if err := s.engine.Remove(context.WithoutCancel(ctx), p.container); err != nil { // it outlives a killed client
			s.warnf("%v", err)
		}
	}()
	return p, nil
}

func (s *Site) chooseCommand(ctx context.Context, t Task, l *launch, p *Process) error {
	// env looks the program up in the version's PATH, and has a shell's exit codes if that fails.
	l.args = append([]string{"/usr/bin/env", "--"}, t.Args...)
	image, err := s.RestoreImage(ctx, t.Version)
	if image == nil || err != nil {
		return err
	}
	spec, err := s.installedSpec(ctx, image, t.Version)
	if err != nil {
		return err
	}
	p.container = cmp.Or(t.Container, "dona-exec_"+s.Service+"_"+strings.ToLower(rand.Text()[:8]))
	l.args = append([]string{"/usr/bin/env"}, spec.Task(p.container, t.Args, l.terminal)...)
	if t.Container == "" {
		return nil
	}
	return s.engine.Remove(ctx, t.Container)
}

// describeLaunch gives a task what systemd gives the version's unit, and nothing from the caller's
// environment except the type of its terminal.
func (s *Site) describeLaunch(ctx context.Context, name string) (*launch, error) {
	for _, file := range []string{s.SharedFile(), s.OwnFile(name)} {
		if _, err := checkFile(file); err != nil {
			return nil, err
		}
	}
	settings, settingsErr := s.environment(ctx, name)
	defaults, defaultsErr := s.managerEnvironment(ctx)
	groups, err := s.groups(ctx)
	if err := errors.Join(settingsErr, defaultsErr, err); err != nil {
		return nil, err
	}
	u := s.unit
	l := &launch{dir: s.Dir(name), uid: u.uid, gid: u.group, groups: groups, umask: u.umask, terminal: hasTerminal()}
	variables := map[string]string{
		"PATH": setup.UnitPath,
		"USER": u.user, "LOGNAME": u.user, "HOME": u.home, "STATE_DIRECTORY": "/var/lib/" + s.Service,
	}
	if l.terminal {
		variables["TERM"] = cmp.Or(os.Getenv("TERM"), "dumb")
	}
	maps.Copy(variables, defaults)
	maps.Copy(variables, settings)
	for _, variable := range slices.Sorted(maps.Keys(variables)) {
		l.env = append(l.env, variable+"="+variables[variable])
	}
	return l, nil
}

func (s *Site) groups(ctx context.Context) ([]int, error) {
	own, err := s.run(ctx, "id", "-G", s.unit.user)
	if err != nil {
		return nil, err
	}
	groups := []int{s.unit.group}
	for field := range strings.FieldsSeq(own) {
		id, err := strconv.Atoi(field)
		if err != nil {
			return nil, fmt.Errorf("the groups of %s: %w", s.unit.user, err)
		}
		groups = append(groups, id)
	}
	for _, name := range s.unit.moreGroups {
		id, err := s.groupID(ctx, name)
		if err != nil {
			return nil, err
		}
		groups = append(groups, id)
	}
	return groups, nil
}

// Signal sends a signal to the command. As from a terminal, SIGINT and SIGQUIT also reach the
// children of a command that is not in a container.
func (p *Process) Signal(ctx context.Context, signal syscall.Signal) {
	if p.container == "" {
		signalProcess(p.pid, signal, signal == syscall.SIGINT || signal == syscall.SIGQUIT)
		return
	}
	// The client forwards no signal if it has a terminal, or before the container runs.
	for !p.hasExited() && p.site.engine.Signal(ctx, p.container, int(signal)) != nil {
		if backoff.Sleep(ctx, pollInterval) != nil {
			return
		}
	}
}

func (p *Process) hasExited() bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// Stop sends SIGTERM to the command and, once that has exited, to any children that it has left. It
// kills whatever still runs after the timeout, and reports whether it had to.
func (p *Process) Stop(timeout time.Duration) (killed bool) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if !p.hasExited() {
		p.Signal(ctx, syscall.SIGTERM)
	}
	select {
	case <-p.Done:
		signalProcess(p.pid, syscall.SIGTERM, true)
	case <-ctx.Done():
	}
	for signalProcess(p.pid, 0, true) && !killed {
		killed = backoff.Sleep(ctx, pollInterval) != nil
	}
	if killed {
		signalProcess(p.pid, syscall.SIGKILL, true)
	}
	<-p.Done
	return killed
}
