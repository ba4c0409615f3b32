package pid1

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// Supervise returns immediately unless this process is PID 1. PID 1 instead runs the
// program again as its child, forwards signals to it, reaps orphans and exits with the
// child's status. Reaping in the program itself would take exit statuses from os/exec.
func Supervise() {
	if os.Getpid() != 1 {
		return
	}
	forward, exits := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(forward, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2)
	signal.Notify(exits, syscall.SIGCHLD)
	child, err := startChild()
	if err != nil {
		signal.Stop(forward)
		signal.Stop(exits)
		fmt.Fprintf(os.Stderr, "warning: running as PID 1 without reaping orphaned processes: %v\n", err)
		return
	}
	for {
		select {
		case s := <-forward:
			_ = syscall.Kill(child, s.(syscall.Signal))
		case <-exits:
			reap(child)
		}
	}
}

// startChild uses a new process group. Otherwise Ctrl-C would reach the child twice,
// which skips the graceful shutdown.
func startChild() (pid int, err error) {
	program, err := os.Executable()
	if err != nil {
		return 0, err
	}
	foreground, err := unix.IoctlGetInt(0, unix.TIOCGPGRP)
	return syscall.ForkExec(program, os.Args, &syscall.ProcAttr{
		Env: os.Environ(), Files: []uintptr{0, 1, 2},
		Sys: &syscall.SysProcAttr{Setpgid: true, Foreground: err == nil && foreground == syscall.Getpgrp()},
	})
}

func reap(child int) {
	for {
		var status syscall.WaitStatus
		switch pid, _ := syscall.Wait4(-1, &status, syscall.WNOHANG, nil); {
		case pid <= 0:
			return
		case pid == child && status.Signaled():
			os.Exit(128 + int(status.Signal()))
		case pid == child:
			os.Exit(status.ExitStatus())
		}
	}
}
