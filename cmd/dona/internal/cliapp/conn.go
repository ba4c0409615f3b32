package cliapp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/protocol/versionskew"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	defaultHost = "127.0.0.1:7600"
	// maxMessage limits a gRPC message. A status contains a whole snapshot.
	maxMessage = 8 << 20
	// hostHandshakeTimeout is when a host closes a connection that is not yet established.
	hostHandshakeTimeout = 5 * time.Second
)

// Conn is a connection to the first reachable host of the target. It moves to the next host
// when the connection breaks or the host has no store.
type Conn struct {
	Ctx     context.Context // the command's; a signal cancels it
	GRPC    *grpc.ClientConn
	Control donav1.ControlPlaneClient
	Admin   donav1.HostAdminClient
	Pool    controlplanev1.PoolAdminClient
	Target  string        // comma-separated addresses
	Timeout time.Duration // of one call

	owner     *App
	usesTLS   bool
	withToken bool     // authenticated by an API token
	release   func()   // closes the identity
	addresses []string // of Target
	resolver  *manual.Resolver

	switching sync.Mutex // held while changing hosts
	preferred []string   // addresses, in the order in which they are tried

	mu           sync.Mutex
	dialed       map[string]string // the address that led to each remote IP address and port
	dialErrs     map[string]error  // by address, if its last dial failed
	handshakeErr error             // nil if the last handshake succeeded
}

// HostAddress returns --host, DONA_HOST or the default, in that order.
func (a *App) HostAddress() (string, error) {
	if a.Host != "" {
		if _, err := dona.ParseTarget(a.Host); err != nil {
			return "", Usagef("--host %v", err)
		}
		return a.Host, nil
	}
	if env := a.Getenv("DONA_HOST"); env != "" {
		if _, err := dona.ParseTarget(env); err != nil {
			return "", Configf("DONA_HOST %v", err)
		}
		return env, nil
	}
	return defaultHost, nil
}

// Dial returns a connection without waiting for a host. If creds is nil, the global flags
// select the credentials.
func (a *App) Dial(ctx context.Context, creds credentials.TransportCredentials) (*Conn, error) {
	target, err := a.HostAddress()
	if err != nil {
		return nil, err
	}
	if a.Timeout <= 0 {
		return nil, Usagef("--timeout must be positive, such as 10s, got %s", a.Timeout)
	}
	c := &Conn{Ctx: ctx, Target: target, Timeout: a.Timeout, owner: a, release: func() {}, dialed: map[string]string{}, dialErrs: map[string]error{}}
	var perCall grpc.DialOption = grpc.EmptyDialOption{}
	if creds == nil {
		if creds, perCall, err = a.authenticate(c); err != nil {
			return nil, err
		}
	}
	c.usesTLS = creds.Info().SecurityProtocol == "tls"
	if c.addresses, err = dona.ParseTarget(c.Target); err != nil {
		return nil, Usagef("--host %v", err)
	}
	// gRPC's pick_first policy tries the addresses in order, also after the connection
	// breaks, and moves on quickly from one that does not respond.
	c.resolver, c.preferred = manual.NewBuilderWithScheme("dona"), c.addresses
	c.resolver.InitialState(resolved(c.addresses))
	c.GRPC, err = grpc.NewClient(c.resolver.Scheme()+":///hosts",
		grpc.WithResolvers(c.resolver),
		grpc.WithChainUnaryInterceptor(c.failOverUnary),
		grpc.WithChainStreamInterceptor(c.failOverStream),
		grpc.WithTransportCredentials(recordingCredentials{creds, c}),
		perCall,
		versionskew.DialOption(),
		grpc.WithContextDialer(c.dial),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}), // a watch leaves a silent host
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: a.Timeout + time.Second, // the caller's timeout comes first
		}))
	if err != nil {
		return nil, Usagef("invalid --host %q: %v", target, err)
	}
	c.Control, c.Admin, c.Pool = donav1.NewControlPlaneClient(c.GRPC), donav1.NewHostAdminClient(c.GRPC), controlplanev1.NewPoolAdminClient(c.GRPC)
	return c, nil
}

// Close closes the connection and releases its identity.
func (c *Conn) Close() {
	_ = c.GRPC.Close()
	c.release()
}

// recordingCredentials saves the last handshake error, which gRPC does not expose.
type recordingCredentials struct {
	credentials.TransportCredentials
	c *Conn
}

func (r recordingCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := r.TransportCredentials.ClientHandshake(ctx, authority, raw)
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if r.c.handshakeErr = nil; err != nil && ctx.Err() == nil {
		r.c.handshakeErr = err
	}
	return conn, info, err
}

func (r recordingCredentials) Clone() credentials.TransportCredentials {
	return recordingCredentials{r.TransportCredentials.Clone(), r.c}
}

// dial saves the last dial error of each address, which gRPC does not expose.
func (c *Conn) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.dialErrs, address); err != nil {
		c.dialErrs[address] = err
	} else {
		c.dialed[conn.RemoteAddr().String()] = address
	}
	return conn, err
}

// awaitReady waits until a host accepts the connection or all have failed.
func (c *Conn) awaitReady(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.GRPC.Connect()
	for start := time.Now(); ; {
		state := c.GRPC.GetState()
		failed := state == connectivity.TransientFailure || state == connectivity.Shutdown
		switch {
		case state == connectivity.Ready:
			return nil
		case failed && (time.Since(start) < hostHandshakeTimeout || c.unreachableAdvice() != ""):
			return Failf("AWAY", "%s", cmp.Or(c.unreachableAdvice(), c.handshakeAdvice()))
		case !c.GRPC.WaitForStateChange(ctx, state): // gRPC repeats a handshake that was too slow
			return cmp.Or(c.Ctx.Err(), Failf("AWAY", "timed out: no response from %s within %s; check --host or DONA_HOST, or increase --timeout", c.Target, timeout))
		}
	}
}

// handshakeAdvice explains why a server accepted the TCP connection but not the client.
func (c *Conn) handshakeAdvice() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.withToken:
		return c.tokenAdvice()
	case c.usesTLS && c.handshakeErr != nil:
		return fmt.Sprintf("TLS handshake with %s failed: the server is not a host in this identity's trust domain, or it rejected the identity (%v)", c.Target, c.handshakeErr)
	case c.usesTLS:
		return fmt.Sprintf("the host at %s rejected this identity; it may have expired, belong to another trust domain, or have no role in identity.roles_file (see the host log)", c.Target)
	}
	return fmt.Sprintf("the server at %s is not a Dodona host, or requires mTLS (set --identity or DONA_IDENTITY); check --host or DONA_HOST", c.Target)
}

// unreachableAdvice explains why no host is reachable. It returns "" unless the last dial of
// every address failed.
func (c *Conn) unreachableAdvice() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []string
	for _, address := range c.addresses {
		why := c.dialErrs[address]
		if why == nil {
			return ""
		}
		var op *net.OpError
		if errors.As(why, &op) {
			why = op.Err
		}
		all = append(all, fmt.Sprintf("%s (%v)", address, why))
	}
	if len(all) == 0 {
		return ""
	}
	if c.usesTLS {
		return fmt.Sprintf("no host at %s; check that one is running, and --host or DONA_HOST", strings.Join(all, ", "))
	}
	return fmt.Sprintf("no host at %s; start one with \"dona-host --dev\", or set --host or DONA_HOST", strings.Join(all, ", "))
}

// Call makes one unary call within c.Timeout. operation names it in errors.
func Call[Q, R any](c *Conn, operation string, rpc func(context.Context, Q, ...grpc.CallOption) (R, error), request Q) (R, error) {
	ctx, cancel := context.WithTimeout(c.Ctx, c.Timeout)
	defer cancel()
	reply, err := AwaitStore(ctx, func() (R, error) { return rpc(ctx, request) })
	// The host also enforces the caller's deadline, and may do so a moment before the caller.
	if deadline, _ := ctx.Deadline(); status.Code(err) == codes.DeadlineExceeded && time.Until(deadline) > time.Second {
		return reply, Failf("DEADLINE_EXCEEDED", "%s: request to %s timed out at the host's own limit; check the host's load and its store", operation, c.Target)
	}
	if err != nil {
		return reply, c.RPCError(operation, err)
	}
	return reply, nil
}

// CallAndPrint makes a Call and prints the response with App.Print.
func CallAndPrint[Q any, R proto.Message](c *Conn, operation string, rpc func(context.Context, Q, ...grpc.CallOption) (R, error), request Q, text func(R) []string) error {
	response, err := Call(c, operation, rpc, request)
	if err != nil {
		return err
	}
	return c.owner.Print(response, func() []string { return text(response) })
}

// SetDefaultTimeout changes the timeout of later calls, unless the user set --timeout.
func (c *Conn) SetDefaultTimeout(cmd *cobra.Command, d time.Duration) {
	if !cmd.Flags().Changed("timeout") {
		c.Timeout = d
	}
}

// RunWithHost returns the RunE of a command that has nothing to validate before it connects.
func (a *App) RunWithHost(run func(c *Conn, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.WithHost(cmd.Context(), func(c *Conn) error { return run(c, args) })
	}
}

// WithHost runs do with a connection and closes it. It waits for the first reachable host, so
// that errors distinguish an unreachable host from a rejected call.
func (a *App) WithHost(ctx context.Context, do func(*Conn) error) error {
	c, err := a.Dial(ctx, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.awaitReady(ctx, c.Timeout); err != nil {
		return err
	}
	return do(c)
}

// Plugins lists the host's plugins, sorted by kind and name.
func (c *Conn) Plugins() (*donav1.ListPluginsReply, error) {
	reply, err := Call(c, "plugins", c.Admin.ListPlugins, &donav1.ListPluginsRequest{})
	slices.SortFunc(reply.GetPlugins(), func(x, y *donav1.PluginStatus) int {
		return cmp.Or(cmp.Compare(x.GetKind(), y.GetKind()), cmp.Compare(x.GetName(), y.GetName()))
	})
	return reply, err
}
