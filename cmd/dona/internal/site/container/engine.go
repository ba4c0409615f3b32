// Package container runs a version's image with the docker program. dona ship pulls and records the
// image, dona setup writes the unit, and dona run starts and stops the container.
//
// The values of variables reach a container through the environment, and never through arguments.
package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// Docker is the only supported engine, and the name of its program and group.
const Docker = "docker"

const removeTimeout = 30 * time.Second

// An Engine runs one docker command, and returns its output.
type Engine func(ctx context.Context, args ...string) (string, error)

// NewEngine returns an engine whose commands have the given environment.
func NewEngine(env []string) Engine {
	return func(ctx context.Context, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, Docker, args...)
		cmd.Env = env
		out, err := cmd.Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			message := strings.Join(strings.Fields(string(exit.Stderr)), " ")
			err = fmt.Errorf("docker %s: %s", args[0], cmp.Or(message, exit.Error()))
		}
		return strings.TrimSpace(string(out)), err
	}
}

// Name returns the name of a version's container. A site's name has no underscore.
func Name(service, variant string) string { return "dona_" + service + "_" + variant }

// Stop sends the image's stop signal, and kills the container after the timeout.
func (e Engine) Stop(ctx context.Context, name string, timeout time.Duration) error {
	_, err := e(ctx, "stop", "-t", fmt.Sprint(int(math.Ceil(timeout.Seconds()))), name)
	return err
}

// Signal sends a signal to the first process of a container.
func (e Engine) Signal(ctx context.Context, name string, signal int) error {
	_, err := e(ctx, "kill", "--signal", fmt.Sprint(signal), name)
	return err
}

// Remove kills and deletes a container, if it exists, and waits until its name is free.
func (e Engine) Remove(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	for {
		_, err := e(ctx, "rm", "--force", "--volumes", name)
		if err == nil || isMissing(err) {
			return nil
		}
		if !strings.Contains(err.Error(), "already in progress") || backoff.Sleep(ctx, 200*time.Millisecond) != nil {
			return err
		}
	}
}

func isMissing(err error) bool {
	message := strings.ToLower(fmt.Sprint(err))
	return strings.Contains(message, "no such container") || strings.Contains(message, "no such image")
}
