package testrun

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

const (
	// stopGrace lets a runner stop its browsers, which have their own process groups. It must stay
	// below releasetests.LeaseTTL minus StopAfter.
	stopGrace = 3 * time.Second

	maxOutput   = 1 << 20
	quotedLines = 12
)

var errTimeout = errors.New("the command was stopped at the time limit")

func shell(command string, env []string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", command)
	if runtime.GOOS == "windows" { // cmd.exe does not understand the quoting of arguments
		cmd = exec.Command("cmd", "/d", "/c", "%DONA_TEST_COMMAND%")
		env = append(env, "DONA_TEST_COMMAND="+command)
	}
	cmd.Env = env
	return cmd
}

// commandEnv keeps the requests for {url} away from a forward proxy that the environment names.
func commandEnv(env []string) []string {
	exceptions := []string{loopbackHost}
	hasProxy := false
	for _, assignment := range env {
		name, value, _ := strings.Cut(assignment, "=")
		switch strings.ToLower(name) {
		case "http_proxy", "all_proxy":
			hasProxy = hasProxy || value != ""
		case "no_proxy":
			exceptions = append(exceptions, value)
		}
	}
	if !hasProxy || slices.Contains(exceptions, "*") {
		return slices.Clip(env)
	}
	list := strings.Join(exceptions, ",")
	return slices.Concat(env, []string{"no_proxy=" + list, "NO_PROXY=" + list})
}

// runProcess leaves no process of the command's group behind. If ctx ends first, it returns the cause.
func runProcess(ctx context.Context, cmd *exec.Cmd, output io.Writer, log *slog.Logger) (exitCode int, err error) {
	if ctx.Err() != nil {
		return -1, context.Cause(ctx)
	}
	pipe, sink, err := os.Pipe()
	if err != nil {
		return -1, err
	}
	defer pipe.Close()
	cmd.Stdout, cmd.Stderr = sink, sink
	group, err := childproc.Start(cmd, log)
	sink.Close()
	if err != nil {
		return -1, err
	}
	var reading sync.WaitGroup
	reading.Go(func() { _, _ = io.Copy(output, childproc.Drain(pipe)) })
	select {
	case <-group.Exited():
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	stop(group)
	_ = pipe.SetReadDeadline(time.Now()) // Windows has none, but closing the group has ended every writer
	reading.Wait()
	if err != nil {
		return -1, err
	}
	return cmd.ProcessState.ExitCode(), nil
}

func stop(group *childproc.Group) {
	defer group.Close()
	if group.Gone() {
		return
	}
	group.Terminate(syscall.SIGTERM)
	for deadline := time.Now().Add(stopGrace); !group.Gone(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			group.Kill()
			return
		}
	}
}

// A tail keeps the last maxOutput bytes that were written to it.
type tail struct{ data []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	if len(t.data) > 2*maxOutput {
		t.data = append(t.data[:0], t.bytes()...)
	}
	return len(p), nil
}

func (t *tail) bytes() []byte { return t.data[max(0, len(t.data)-maxOutput):] }

// lastLines returns whole lines that fit into a message, because a part of a secret may not be
// recognized. The last line may be longer.
func (t *tail) lastLines() string {
	const budget = 1500
	lines := bytes.Split(bytes.TrimSpace(t.bytes()), []byte("\n"))
	first := len(lines) - 1
	for size := len(lines[first]); first > max(0, len(lines)-quotedLines); first-- {
		size += len(lines[first-1]) + 1
		if size > budget {
			break
		}
	}
	return string(bytes.Join(lines[first:], []byte("\n")))
}
