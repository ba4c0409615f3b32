package link

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc/resolver"
)

const (
	resolveInterval = time.Second
	resolveTimeout  = 10 * time.Second
)

// lookupHost is replaced in tests.
var lookupHost = net.DefaultResolver.LookupHost

// dnsBuilder replaces gRPC's DNS resolver for one connection. That one waits 30 s between
// lookups, which is longer than a host that returns at a new address keeps its leases.
type dnsBuilder struct{}

func (dnsBuilder) Scheme() string { return "dns" }

func (dnsBuilder) Build(target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	host, port, err := net.SplitHostPort(target.Endpoint())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &dnsResolver{conn: conn, host: host, port: port, again: make(chan struct{}, 1), cancel: cancel, done: make(chan struct{})}
	go r.run(ctx)
	return r, nil
}

// dnsResolver looks a name up again whenever a connection to it fails, at most once a second.
type dnsResolver struct {
	conn       resolver.ClientConn
	host, port string
	again      chan struct{}
	cancel     context.CancelFunc
	done       chan struct{}
}

func (r *dnsResolver) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case r.again <- struct{}{}:
	default:
	}
}

func (r *dnsResolver) Close() {
	r.cancel()
	<-r.done
}

func (r *dnsResolver) run(ctx context.Context) {
	defer close(r.done)
	for {
		err := r.resolve(ctx)
		select {
		case <-time.After(resolveInterval):
		case <-ctx.Done():
			return
		}
		if err != nil {
			continue
		}
		select {
		case <-r.again:
		case <-ctx.Done():
			return
		}
	}
}

// resolve keeps the previous addresses if the lookup fails.
func (r *dnsResolver) resolve(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, err := lookupHost(ctx, r.host)
	if err != nil {
		r.conn.ReportError(err)
		return err
	}
	var state resolver.State
	for _, ip := range ips {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: net.JoinHostPort(ip, r.port)})
	}
	return r.conn.UpdateState(state)
}
