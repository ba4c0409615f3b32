package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"

	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// The tour's callers, in the order of an order's hops. The tour itself is the edge.
const (
	edge     = "edge"
	front    = "shop"
	payments = "payments"
)

var chain = []string{front, service, payments}

const (
	healthPath = "/healthz"
	countsPath = "/counts"
	// originHeader has the region in which an order was placed. Servers count by it; nothing routes by it.
	originHeader = "Order-Origin"
	tourFlag     = "one-click"
)

// instanceConfig describes one process of the tour's shop.
type instanceConfig struct {
	Service, Variant, Region string
	Address                  string // to listen on
	Host                     string
	Identity                 string // directory
	Caller                   string // the service whose forwarded unit it trusts
	Next                     string // the service that it calls; empty at the last hop
	LoseOrders               bool
	FaultFile                string // the health check fails while this file exists
}

func (c instanceConfig) id() string { return c.Service + "-" + c.Variant + "-" + c.Region }

// instanceCounts is the response of countsPath.
type instanceCounts struct {
	Orders    map[string]int // received, by origin
	Confirmed int            // responses with status 200
	Callers   map[string]int // orders by the service in the caller's certificate
	Flagged   map[string]int // orders with the flag on, by user
	Snapshot  uint64         // the version that it has of the service that it watches
}

// An instanceServer handles orders, and counts them.
type instanceServer struct {
	instanceConfig
	watched *dona.Service // the next service, or at the last hop its own, for the flag
	next    http.RoundTripper

	mu     sync.Mutex
	counts instanceCounts
	sales  sales
}

// ServeInstance runs the instance that the tour has described in JSON, until ctx or stdin ends.
func ServeInstance(ctx context.Context, description string, stdin io.Reader, log io.Writer) error {
	var c instanceConfig
	if err := json.Unmarshal([]byte(description), &c); err != nil {
		return fmt.Errorf("invalid instance: %w", err)
	}
	ctx, cancel := cancelAtEOF(ctx, stdin)
	defer cancel()
	listener, err := net.Listen("tcp", c.Address)
	if err != nil {
		return err
	}
	defer listener.Close()
	client, closeClient, err := dialAs(ctx, c, dona.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	if err != nil {
		return err
	}
	defer closeClient()

	s := &instanceServer{instanceConfig: c, watched: client.Service(c.watches()), next: client.Transport(dona.TransportConfig{})}
	s.counts = instanceCounts{Orders: map[string]int{}, Callers: map[string]int{}, Flagged: map[string]int{}}
	server := &http.Server{Handler: s.handler(), ReadHeaderTimeout: requestTimeout}
	defer server.Close()
	served := make(chan error, 1)
	go func() {
		served <- client.Serve(server, listener, dona.ServerConfig{
			HealthPaths: []string{healthPath, countsPath, salesPath},
			UnitFrom:    []string{c.Caller},
		})
	}()
	endpoint := dona.OwnEndpoint{Service: c.Service, ID: c.id(), Address: c.Address, Variant: c.Variant, Region: c.Region, Zone: c.Region}
	registration, err := client.Register(ctx, endpoint)
	if err != nil {
		return err
	}
	if err := registration.Wait(ctx); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-served:
		return err
	}
}

func (c instanceConfig) watches() string {
	if c.Next == "" {
		return c.Service
	}
	return c.Next
}

// dialAs returns an SDK client with the caller's identity. It connects to the host from the
// caller's own address, by which the host confirms its region.
func dialAs(ctx context.Context, c instanceConfig, options ...dona.Option) (client *dona.Client, closeClient func(), err error) {
	ip, _, err := net.SplitHostPort(c.Address)
	if err != nil {
		return nil, nil, err
	}
	source, err := svidfile.Open(c.Identity, svidfile.Options{})
	if err != nil {
		return nil, nil, err
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
	options = append(options,
		dona.WithIdentity(source), dona.WithoutCache(), dona.WithMTLS(), dona.WithUnitForwarding(),
		dona.WithCaller(c.Service, c.Region), dona.WithZone(c.Region), dona.WithoutCache(),
		dona.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}))
	client, err = dona.Dial(ctx, c.Host, options...)
	if err != nil {
		return nil, nil, errors.Join(err, source.Close())
	}
	return client, func() {
		_ = client.Close() // the tour's last step detects lost reports
		_ = source.Close()
	}, nil
}

func (s *instanceServer) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+savePath, s.serveOrder)
	mux.HandleFunc("GET "+healthPath, func(w http.ResponseWriter, _ *http.Request) {
		if _, err := os.Stat(s.FaultFile); err == nil {
			http.Error(w, "the database is unavailable", http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET "+salesPath, func(w http.ResponseWriter, _ *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		_ = json.NewEncoder(w).Encode(s.sales) // fails only if the client has left
	})
	mux.HandleFunc("GET "+countsPath, func(w http.ResponseWriter, _ *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.counts.Snapshot = s.watched.Status().Version
		_ = json.NewEncoder(w).Encode(s.counts) // fails only if the client has left
	})
	return mux
}

func (s *instanceServer) serveOrder(w http.ResponseWriter, r *http.Request) {
	ctx, origin := r.Context(), r.Header.Get(originHeader)
	var flag dona.Evaluation
	var err error
	switch {
	case s.Next == "":
		flag, _ = s.watched.Flag(ctx, tourFlag, dona.FromContext(ctx)) // off until the flag exists
	case !s.LoseOrders:
		err = sendOrder(ctx, s.next, s.Next, origin)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Orders[origin]++
	s.counts.Callers[dona.CallerFromContext(ctx)]++
	if flag.Value.Bool(false) {
		s.counts.Flagged[dona.FromContext(ctx).Unit]++
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	s.counts.Confirmed++
	s.sales.Carts++
	if !s.LoseOrders {
		s.sales.Orders++
	}
}

// sendOrder calls a service through the SDK.
func sendOrder(ctx context.Context, transport http.RoundTripper, to, origin string) error {
	status, body, err := postOrder(ctx, transport, "http://"+to, origin)
	if err == nil && status != http.StatusOK {
		return fmt.Errorf("%s returned %d: %s", to, status, body)
	}
	return err
}

func postOrder(ctx context.Context, transport http.RoundTripper, base, origin string) (status int, body []byte, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, base+savePath, nil)
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set(originHeader, origin)
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	return response.StatusCode, body, err
}
