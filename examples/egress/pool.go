package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
)

// withPool starts a "dona pool serve --json" command, calls use with the gateway's address once
// it is ready, and stops the command. An error includes the command's log.
func withPool(ctx context.Context, cmd *exec.Cmd, use func(gateway string) error) error {
	stdout, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stdout.Close()
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = writer, &log
	pool, err := childproc.Start(cmd, slog.Default())
	_ = writer.Close()
	if err != nil {
		return err
	}

	var ready struct{ Listen string }
	defer context.AfterFunc(ctx, func() { _ = stdout.SetReadDeadline(time.Now()) })() // interrupts Decode
	switch err = json.NewDecoder(stdout).Decode(&ready); {
	case ctx.Err() != nil:
		err = ctx.Err()
	case errors.Is(err, io.EOF), err == nil && ready.Listen == "": // no output, or an error object
		_, _ = io.Copy(io.Discard, stdout) // wait for it to log the reason and exit
		err = errors.New("the pool did not start")
	case err == nil:
		err = use(ready.Listen)
	}

	pool.Terminate(syscall.SIGTERM)
	defer time.AfterFunc(30*time.Second, pool.Kill).Stop()
	pool.Close()
	if err == nil && !cmd.ProcessState.Success() {
		err = errors.New("the pool did not stop cleanly")
	}
	if err != nil {
		return fmt.Errorf("%w\nlog of dona pool serve (%s):\n%s", err, cmd.ProcessState, &log)
	}
	return nil
}
