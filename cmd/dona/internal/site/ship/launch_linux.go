package ship

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// ForwardedSignals are the signals that dona exec passes on to its command.
var ForwardedSignals = []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2}

// hasTerminal reports whether this process runs in the foreground, with a terminal as its stdin and stdout.
func hasTerminal() bool {
	foreground, err := unix.IoctlGetUint32(unix.Stdin, unix.TIOCGPGRP)
	return err == nil && int(foreground) == unix.Getpgrp() && term.IsTerminal(unix.Stdout)
}

// signalProcess reports whether the process, or a member of its group, exists.
func signalProcess(pid int, signal syscall.Signal, wholeGroup bool) bool {
	if wholeGroup {
		pid = -pid
	}
	return syscall.Kill(pid, signal) == nil
}

// start gives the process its own session. Otherwise the application's code could type commands
// into root's terminal.
func (l *launch) start() (pid int, wait func() (exitCode int), err error) {
	cmd := &exec.Cmd{Path: l.args[0], Args: l.args, Env: l.env, Dir: l.dir, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM}
	if l.uid != os.Geteuid() {
		credential := &syscall.Credential{Uid: uint32(l.uid), Gid: uint32(l.gid)}
		for _, group := range l.groups {
			credential.Groups = append(credential.Groups, uint32(group))
		}
		cmd.SysProcAttr.Credential = credential
	}
	detach := func() {}
	if l.terminal {
		if detach, err = attachTerminal(cmd, l.uid); err != nil {
			return 0, nil, fmt.Errorf("cannot create a terminal: %w", err)
		}
	}
	started, exited := make(chan error), make(chan struct{})
	go func() {
		defer close(exited)
		defer detach()
		runtime.LockOSThread() // the next flag and Pdeathsig belong to the thread, which ends with this goroutine
		err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
		if err == nil {
			previous := unix.Umask(l.umask)
			err = cmd.Start()
			unix.Umask(previous)
		}
		started <- err
		if err == nil {
			_ = cmd.Wait() // ProcessState has the result
		}
	}()
	if err := <-started; err != nil {
		<-exited
		return 0, nil, err
	}
	return cmd.Process.Pid, func() int {
		<-exited
		if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
			return 128 + int(status.Signal())
		}
		return cmd.ProcessState.ExitCode()
	}, nil
}

// attachTerminal gives a command a new terminal, and relays between that and the caller's.
func attachTerminal(cmd *exec.Cmd, uid int) (detach func(), err error) {
	const drainTimeout = 2 * time.Second // a background process can keep the terminal open
	primary, secondary, err := openTerminal(uid)
	if err != nil {
		return nil, err
	}
	saved, err := term.MakeRaw(unix.Stdin)
	if err != nil {
		return nil, errors.Join(err, primary.Close(), secondary.Close())
	}
	cmd.Stdin, cmd.Stdout, cmd.SysProcAttr.Setctty = secondary, secondary, true
	if term.IsTerminal(unix.Stderr) {
		cmd.Stderr = secondary
	}
	resized, drained := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(resized, syscall.SIGWINCH)
	fd := int(primary.Fd())
	copySize(fd)
	go func() {
		for range resized {
			copySize(fd)
		}
	}()
	// Each copy ends with an error when a terminal closes.
	go func() { _, _ = io.Copy(primary, os.Stdin) }()
	go func() {
		defer close(drained)
		_, _ = io.Copy(os.Stdout, primary)
	}()
	return func() {
		signal.Stop(resized)
		close(resized)
		_ = secondary.Close() // nothing was written through it
		select {
		case <-drained:
		case <-time.After(drainTimeout):
		}
		_ = term.Restore(unix.Stdin, saved) // it fails only after a hangup
		_ = primary.Close()
	}, nil
}

func copySize(terminal int) {
	if size, err := unix.IoctlGetWinsize(unix.Stdin, unix.TIOCGWINSZ); err == nil {
		_ = unix.IoctlSetWinsize(terminal, unix.TIOCSWINSZ, size) // the command works without a size
	}
}

// openTerminal returns a pseudoterminal of the given user, with the modes of stdin.
func openTerminal(uid int) (primary, secondary *os.File, err error) {
	primary, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, err
	}
	fd := int(primary.Fd())
	number, numberErr := unix.IoctlGetUint32(fd, unix.TIOCGPTN)
	modes, modesErr := unix.IoctlGetTermios(unix.Stdin, unix.TCGETS)
	if err := errors.Join(numberErr, modesErr); err != nil {
		return nil, nil, errors.Join(err, primary.Close())
	}
	name := fmt.Sprint("/dev/pts/", number)
	err = errors.Join(unix.IoctlSetTermios(fd, unix.TCSETS, modes), os.Chown(name, uid, -1), unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	if err == nil {
		secondary, err = os.OpenFile(name, os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, errors.Join(err, primary.Close())
	}
	return primary, secondary, nil
}
