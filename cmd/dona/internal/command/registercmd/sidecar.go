package registercmd

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/cmd/dona/internal/sidecar"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/tunnel"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	// A TCP service is unavailable while it drains, and pooled sessions never end by themselves.
	tcpDrainTimeout = 3 * time.Second
	// A database may have much to write before it exits.
	tcpStopTimeout = time.Minute
)

// sidecarFlags are the flags for mTLS and calls by name that are not settings of the endpoint.
type sidecarFlags struct {
	sidecar.CallOptions
	mtls, ownMTLS bool
}

func (o *options) addSidecarFlags(f *pflag.FlagSet, appAddressUsage string) {
	f.BoolVar(&o.sidecar.mtls, "mtls", false, "accept mTLS on --address, and forward the callers that the sharing list admits to the application")
	f.BoolVar(&o.sidecar.ownMTLS, "own-mtls", false, "tell callers that the application accepts mTLS itself, as one with the Go SDK's server does")
	f.BoolVar(&o.Endpoint.TCP, "tcp", false, "the application serves TCP, as a database does; only the service's primary gets connections, unless an admin has set a strategy")
	f.StringVar(&o.AppAddress, "app-address", "", appAddressUsage)
	f.StringArrayVar(&o.sidecar.Texts, "call", nil, "give the application a local port for `[tcp:]NAME[=ADDR]`, in $NAME_URL and $NAME_ADDR; ADDR is a fixed [HOST:]PORT or a socket's path; repeatable")
	f.DurationVar(&o.sidecar.DeadPeerTimeout, "dead-peer-timeout", tunnel.DefaultDeadPeerTimeout, "reset a connection of --call tcp: or of --tcp --mtls when the other machine has not responded for this long")
}

func (s *sidecarFlags) parse(hasCommand bool) error {
	if err := s.Parse("--call", hasCommand); err != nil {
		return cliapp.Usagef("%v", err)
	}
	return nil
}

// completeMTLS requires an --app-address of this machine. The last hop has no mTLS, and the
// application must be where the endpoint's region says.
func (o *options) completeMTLS() error {
	o.Endpoint.MTLS = o.sidecar.mtls || o.sidecar.ownMTLS
	host, _, _ := net.SplitHostPort(o.AppAddress)
	switch {
	case o.sidecar.ownMTLS && (o.sidecar.mtls || o.Endpoint.TCP):
		return cliapp.Usagef("--own-mtls cannot be combined with --mtls or --tcp")
	case !o.sidecar.mtls && o.AppAddress != "":
		return cliapp.Usagef("--app-address requires --mtls")
	case !o.sidecar.mtls:
		return nil
	case o.AppAddress == "":
		return cliapp.Usagef("--mtls requires --app-address, the HOST:PORT on which the application listens")
	case limits.Address(o.AppAddress) != nil:
		return cliapp.Usagef("--app-address must be HOST:PORT, such as 127.0.0.1:8080, got %s", limits.Quote(o.AppAddress))
	case !sidecar.IsLocal(host):
		return cliapp.Usagef("--app-address must be on this machine, because connections to it are not encrypted; got %s", limits.Quote(o.AppAddress))
	case o.AppAddress == o.Endpoint.Address:
		return cliapp.Usagef("--app-address must differ from --address, on which dona accepts mTLS")
	}
	return nil
}

// useTCPDefaults changes the timeouts that the user has not set.
func (o *options) useTCPDefaults(f *pflag.FlagSet) {
	if o.Endpoint.TCP && !f.Changed("drain-timeout") {
		o.DrainTimeout = tcpDrainTimeout
	}
	if o.Endpoint.TCP && !f.Changed("stop-timeout") {
		o.StopTimeout = tcpStopTimeout
	}
}

func (o *options) hasSidecar() bool { return o.sidecar.mtls || len(o.sidecar.Calls) > 0 }

// openSidecar opens the application's ports, and adapts c to them. The returned function closes them.
func (o *options) openSidecar(ctx context.Context, w *workload.Workload, c *register.Config) (closeAll func(), _ error) {
	config := sidecar.Config{
		Client: w.Client, Calls: o.sidecar.Calls, MTLS: o.sidecar.mtls, TCP: o.Endpoint.TCP, AppAddress: o.AppAddress,
		DeadPeerTimeout: o.sidecar.DeadPeerTimeout, ShutdownTimeout: o.StopTimeout, Log: w.Log,
	}
	if health, err := url.Parse(o.Health.URL); err == nil && health.Host == o.AppAddress {
		config.HealthTarget = health.RequestURI()
	}
	if o.OwnPort == 0 {
		config.ForeignAddress = cmp.Or(o.AppAddress, o.Endpoint.Address)
	}
	ports, err := sidecar.Open(config)
	if err != nil {
		return nil, fmt.Errorf("--call %w", err)
	}
	if config.MTLS {
		if err := ports.Listen(o.Endpoint); err != nil {
			ports.Close()
			return nil, err
		}
		c.Relocate = listenAfter(o.Relocate, ports)
	}
	c.Withdraw = ports.Withdraw
	if c.Command != nil {
		c.Command.Env = append(c.Command.Environ(), ports.Variables()...)
	} else if len(config.Calls) > 0 {
		c.Linger = o.StopTimeout
	}
	proxy.TuneGC(context.WithoutCancel(ctx), 0)
	return ports.Close, nil
}

type relocateFunc = func(context.Context) (dona.OwnEndpoint, register.Health, bool)

// listenAfter moves the mTLS port to each new address. If that fails, it tries again at the next poll.
func listenAfter(relocate relocateFunc, ports *sidecar.Sidecar) relocateFunc {
	if relocate == nil {
		return nil
	}
	var endpoint dona.OwnEndpoint
	var health register.Health
	var pending bool
	return func(ctx context.Context) (dona.OwnEndpoint, register.Health, bool) {
		if e, h, moved := relocate(ctx); moved {
			endpoint, health, pending = e, h, true
		}
		moved := pending && ports.Listen(endpoint) == nil
		pending = pending && !moved
		return endpoint, health, moved
	}
}
