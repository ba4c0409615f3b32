package registercmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/cmd/internal/sdnotify"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// workerStopTimeout lets a job finish, as for the workers of dona setup.
	workerStopTimeout = 2 * time.Minute
	// turnTimeout is how long a host that accepts no connection and rejects none can delay a worker.
	turnTimeout = 2 * time.Second
	// signalRepeat is less than a person needs to read that a second signal kills the command.
	signalRepeat = 500 * time.Millisecond
)

// portFlags make no sense for a command without a port.
var portFlags = []string{
	"address", "app-address", "mtls", "own-mtls", "tcp", "replica", "check-listener", "capacity",
	"health", "health-host", "health-interval", "health-timeout", "health-failures", "drain-timeout", "last-drain-timeout",
	"rehearse", "rehearse-url", "explore", "explore-pages", "bake", "test",
}

// runWorker is dona run --worker.
func (o *options) runWorker(ctx context.Context, a *cliapp.App, flags *pflag.FlagSet, service string, command []string) error {
	if i := slices.IndexFunc(portFlags, flags.Changed); i >= 0 {
		return cliapp.Usagef("--%s cannot be combined with --worker, because a worker has no port and gets no requests", portFlags[i])
	}
	if !flags.Changed("stop-timeout") {
		o.StopTimeout = workerStopTimeout
	}
	e := &o.Endpoint
	e.ID = cmp.Or(e.ID, newWorkerID())
	e.AutoRollout, e.Inspect = true, cmp.Or(e.Inspect, new(true))
	if err := cmp.Or(o.sidecar.parse(true), o.complete(service)); err != nil {
		return err
	}
	if err := o.setCommand(command); err != nil {
		o.reportMissingCommand(ctx, a, err)
		return err
	}
	o.CrashTimeout, o.Ready = crashTimeout, sdnotify.Ready
	return o.run(ctx, a)
}

func (o *options) checkAddress() error {
	if o.Endpoint.Worker {
		return nil
	}
	return limits.Address(o.Endpoint.Address)
}

// newWorkerID is random, because nothing else tells the instances on one machine apart.
func newWorkerID() string {
	suffix := "-" + strings.ToLower(rand.Text()[:8])
	machine, err := os.Hostname()
	if err != nil || limits.ID(machine+suffix) != nil {
		machine = "worker"
	}
	return machine + suffix
}

// takeTurn asks a host whether a worker may start. It calls done if the variant must not run at all, and
// sets o.Turn if it must wait. The result takes each later status. Without an answer, the worker starts.
func (o *options) takeTurn(ctx context.Context, a *cliapp.App, w *workload.Workload, done func(error)) (observe func(*donav1.VariantStatus)) {
	turn := make(chan struct{})
	switch v, err := o.readVariant(ctx, a, w); {
	case err != nil:
		w.Log.Warn("no host has said whether this version may run; starting the command", "error", err)
		o.CrashTimeout = 0 // waiting for a host would delay a restart
	case v.GetStop():
		done(verdict(v))
	case v.GetHold():
		o.Turn, o.CheckCalls = turn, checkRoutes(sidecar.Routes(w.Client, o.sidecar.Calls))
	default:
		o.AdmissionTimeout = turnTimeout
	}
	start := sync.OnceFunc(func() { close(turn) })
	return func(v *donav1.VariantStatus) {
		if !v.GetHold() && !v.GetStop() {
			start()
		}
	}
}

func checkRoutes(routes []sidecar.Route) func() error {
	return func() error {
		for _, route := range routes {
			if _, err := route.Check(); err != nil {
				return fmt.Errorf("cannot call %s: %w", route.Service, err)
			}
		}
		return nil
	}
}

// withoutRepeats drops a stop signal that follows another one immediately, because it would kill the
// worker's job. GNU timeout signals both its child and the process group.
func withoutRepeats(ctx context.Context, signals <-chan os.Signal) <-chan os.Signal {
	distinct := make(chan os.Signal, cap(signals))
	go func() {
		var previous time.Time
		for {
			select {
			case <-ctx.Done():
				return
			case s := <-signals:
				if time.Since(previous) >= signalRepeat && len(distinct) < cap(distinct) {
					previous = time.Now()
					distinct <- s
				}
			}
		}
	}()
	return distinct
}

func (o *options) readVariant(ctx context.Context, a *cliapp.App, w *workload.Workload) (*donav1.VariantStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	c, err := a.Dial(ctx, cliapp.TransportCredentials(w.Identity))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	stream, err := donav1.NewVariantsClient(c.GRPC).WatchVariant(ctx, &donav1.WatchVariantRequest{Service: o.Endpoint.Service, Variant: o.Endpoint.Variant})
	if err != nil {
		return nil, err
	}
	return stream.Recv()
}
