//go:build linux

package boundaries

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/net/websocket"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// The headers from which a server fills its log. Nothing routes by them.
const (
	originHeader       = "Log-Origin"
	callerHeader       = "Log-Caller"
	callerRegionHeader = "Log-Caller-Region"
)

// An instance is one server of the application. It uses the SDK to register, and to call the next service.
type instance struct {
	shop             *shop
	id               string
	service, variant string
	calls            string // the next service; may be empty
	region           string // where it really runs
	declares         string
	ip, port         string
	cacheDir         string
	failing          atomic.Bool

	uplink       *uplink
	server       *http.Server
	client       *dona.Client // nil while it is stopped
	registration *dona.Registration
}

// newInstance returns an instance that has not started.
func (s *shop) newInstance(service, variant, region string) *instance {
	n := len(s.instances) + 1
	i := &instance{
		shop: s, id: fmt.Sprintf("%s-%s-%s-%d", service, variant, region, n), service: service, variant: variant,
		region: region, declares: region, uplink: s.uplinks[region], ip: fmt.Sprint(network(region), ".0.", n), port: s.Port(),
	}
	if at := slices.Index(chain, service); at >= 0 && at+1 < len(chain) {
		i.calls = chain[at+1]
	}
	i.cacheDir = s.Path("cache", i.id)
	s.instances = append(s.instances, i)
	s.Cleanup(i.stop)
	return i
}

// deploy starts a variant in each of the regions.
func (s *shop) deploy(service, variant string, regions ...string) (started []*instance) {
	for _, region := range regions {
		i := s.newInstance(service, variant, region)
		i.start()
		started = append(started, i)
	}
	return started
}

// find returns the instances in some regions. An empty service or variant matches all.
func (s *shop) find(service, variant string, regions ...string) (found []*instance) {
	for _, i := range s.instances {
		matches := cmp.Or(service, i.service) == i.service && cmp.Or(variant, i.variant) == i.variant
		if matches && slices.Contains(regions, i.region) {
			found = append(found, i)
		}
	}
	return found
}

func each(instances []*instance, do func(*instance)) {
	for _, i := range instances {
		do(i)
	}
}

func (i *instance) address() string { return net.JoinHostPort(i.ip, i.port) }

// start waits until a host has accepted the endpoint.
func (i *instance) start() {
	i.launch()
	i.awaitHost()
}

func (i *instance) awaitHost() {
	i.shop.Must(i.registration.Wait(i.shop.Context()))
	systest.Until(i.shop, i.id+" to have a snapshot from a host", func() bool { return !i.isBehind(1) })
}

// launch does not require a host.
func (i *instance) launch() {
	i.dial()
	i.listen()
	i.register()
}

func (i *instance) register() {
	var err error
	endpoint := dona.OwnEndpoint{Service: i.service, ID: i.id, Address: i.address(), Variant: i.variant, Region: i.declares}
	i.registration, err = i.client.Register(context.Background(), endpoint)
	i.shop.Must(err)
}

func (i *instance) dial() {
	s := i.shop
	source, err := svidfile.Open(s.identity(i.service), svidfile.Options{})
	s.Must(err)
	s.Cleanup(func() { _ = source.Close() })
	i.client, err = dona.Dial(context.Background(), s.hosts(), dona.WithIdentity(source), dona.WithCaller(i.service, i.declares),
		dona.WithCacheDir(i.cacheDir), dona.WithDialer(i.uplink.dialer(i.ip)))
	s.Must(err)
	if i.calls != "" {
		i.client.Service(i.calls) // starts the watch
	}
}

func (i *instance) isBehind(version uint64) bool {
	if i.client == nil || i.calls == "" || i.uplink.isCut() {
		return false
	}
	status := i.client.Service(i.calls).Status()
	return status.Version < version || status.Stale || status.FromDisk
}

func (i *instance) listen() {
	listener, err := net.Listen("tcp", i.address())
	i.shop.Must(err)
	var next http.RoundTripper
	if i.calls != "" {
		next = i.client.Transport(dona.TransportConfig{})
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { i.serve(w, r, next) })}
	i.server = server
	go func() { _ = server.Serve(listener) }()
}

// closePort finishes the requests in flight, so that a caller and the log agree on their results.
func (i *instance) closePort() {
	if i.server != nil {
		i.shop.Must(i.server.Shutdown(context.Background()))
		i.server = nil
	}
}

// stop deregisters and sends the last reports, unless the instance is cut off from the hosts.
func (i *instance) stop() {
	if i.registration != nil && !i.uplink.isCut() {
		_ = i.registration.DrainAndWait(i.shop.Context()) // fails when the test has ended
	}
	i.closePort()
	if i.client != nil {
		_ = i.client.Close() // fails without a host
	}
	i.client, i.registration = nil, nil
}

func (i *instance) serve(w http.ResponseWriter, r *http.Request, next http.RoundTripper) {
	if r.URL.Path == echoPath {
		websocket.Handler(i.echo).ServeHTTP(w, r)
		return
	}
	origin := r.Header.Get(originHeader)
	if origin == "" { // a host's rehearsal
		_, _ = io.WriteString(w, "ok")
		return
	}
	var err error
	if i.failing.Load() {
		err = errors.New("injected failure")
	} else if next != nil {
		err = i.call(r.Context(), next, r.Method, origin)
	}
	i.shop.log.add(logLine{
		origin: origin, variant: i.variant, failed: err != nil, preview: r.URL.Query().Has("preview"),
		route: route{r.Header.Get(callerHeader), r.Header.Get(callerRegionHeader), i.service, i.region},
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = io.WriteString(w, "ok")
}

const echoPath = "/echo"

// echo returns each message of a WebSocket with the instance's region.
func (i *instance) echo(socket *websocket.Conn) {
	var message string
	for websocket.Message.Receive(socket, &message) == nil {
		_ = websocket.Message.Send(socket, i.region) // the next Receive fails too
	}
}

// call sends an order to the next service.
func (i *instance) call(ctx context.Context, next http.RoundTripper, method, origin string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+i.calls+"/order", nil)
	if err != nil {
		return err
	}
	req.Header = http.Header{originHeader: {origin}, callerHeader: {i.service}, callerRegionHeader: {i.region}}
	return send(next, req)
}

// order makes n calls of the instance's own, and returns the errors of those that failed.
func (i *instance) order(n int) (errs []error) {
	next := i.client.Transport(dona.TransportConfig{})
	for range n {
		if err := i.call(i.shop.Context(), next, http.MethodPost, i.region); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

func send(transport http.RoundTripper, req *http.Request) error {
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// An uplink connects instances to the hosts. Unlike a relay, it keeps their source addresses.
type uplink struct {
	mu    sync.Mutex
	cut   bool
	conns []net.Conn
}

func (u *uplink) dialer(ip string) func(context.Context, string) (net.Conn, error) {
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
	return func(ctx context.Context, address string) (net.Conn, error) {
		u.mu.Lock()
		defer u.mu.Unlock()
		if u.cut {
			return nil, errors.New("the uplink is cut")
		}
		conn, err := from.DialContext(ctx, "tcp", address)
		if err == nil {
			u.conns = append(u.conns, conn)
		}
		return conn, err
	}
}

func (u *uplink) isCut() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.cut
}

func (u *uplink) setCut(cut bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.cut = cut
	for _, conn := range u.conns {
		_ = conn.Close() // its client may have closed it
	}
	u.conns = nil
}
