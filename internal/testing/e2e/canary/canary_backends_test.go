//go:build linux

package canary

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// rig is what all scenarios share: a host with mTLS, and a dona proxy and an SDK
// client that both have a workload identity.
type rig struct {
	*sandbox
	admin, edgeAPI donav1.ControlPlaneClient
	client         *dona.Client
	proxy          string
	upstreamTLS    *tls.Config

	plainProxy, tlsProxy string // without and with TLS for clients; both use plaintext endpoints
}

func newRig(s *sandbox) *rig {
	s.StartMTLSHost("edge")
	r := &rig{sandbox: s, admin: s.DialAPI("cluster/admin/operator"), edgeAPI: s.DialAPI("id-edge"), proxy: s.Address()}
	r.client = s.DialSDK("edge")
	sample := httptest.NewTLSServer(nil) // all httptest servers have this certificate
	defer sample.Close()
	r.upstreamTLS = &tls.Config{RootCAs: sample.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs, ServerName: "example.com"}
	s.Write("upstream.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: sample.Certificate().Raw})))
	// Without an upstream timeout, a hang is visible only as waiting or departing callers.
	s.Background("proxy", "dona proxy --identity id-edge --listen %s --upstream-timeout 0 --upstream-ca upstream.pem --upstream-server-name example.com", r.proxy)
	key, err := x509.MarshalPKCS8PrivateKey(sample.TLS.Certificates[0].PrivateKey)
	s.Must(err)
	s.Write("upstream.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	r.plainProxy, r.tlsProxy = s.Address(), s.Address()
	s.Background("plain-proxy", "dona proxy --identity id-edge --listen %s --upstream-timeout 0", r.plainProxy)
	s.Background("tls-proxy", "dona proxy --identity id-edge --listen %s --upstream-timeout 0 --tls-cert upstream.pem --tls-key upstream.key", r.tlsProxy)
	return r
}

// trial is one scenario over one path, with a service of its own.
type trial struct {
	*sandbox
	rig            *rig
	ctx            context.Context
	service        string
	stable, canary *backend

	distinctMethods bool // each gRPC call has a method name of its own
	plaintext       bool // the endpoints do not use TLS
}

func (r *rig) newTrial(t *testing.T, service string) *trial {
	own := *r.sandbox
	own.T = t
	own.Enroll(service)
	tr := &trial{sandbox: &own, rig: r, ctx: t.Context(), service: service}
	t.Cleanup(func() { t.Log(tr.status().GetRollout().GetReason()) })
	return tr
}

// status returns nil if the call fails, which makes the caller poll again.
func (t *trial) status() *donav1.StatusReply {
	st, _ := t.rig.admin.GetStatus(t.rig.Context(), &donav1.GetStatusRequest{Service: t.service})
	return st
}

func finished(state donav1.RolloutStatus_State) bool {
	return slices.Contains([]donav1.RolloutStatus_State{donav1.RolloutStatus_STATE_PROMOTED, donav1.RolloutStatus_STATE_ROLLED_BACK,
		donav1.RolloutStatus_STATE_ABORTED, donav1.RolloutStatus_STATE_SUPERSEDED}, state)
}

func (t *trial) live() bool { return !finished(t.status().GetRollout().GetState()) }

// await polls, within the host's rate limit, until ok or the end of the rollout.
func (t *trial) await(what string, ok func(*donav1.StatusReply) bool) {
	t.Helper()
	systest.Until(t, what, func() bool {
		time.Sleep(250 * time.Millisecond)
		st := t.status()
		return ok(st) || finished(st.GetRollout().GetState())
	})
}

func (t *trial) approve() {
	t.await("the step to need approval", func(st *donav1.StatusReply) bool { return st.GetRollout().GetAwaitingApproval() })
	t.Sh("dona rollout approve %s", t.service)
}

// backend is a registered endpoint that serves HTTP and gRPC.
type backend struct {
	server               *httptest.Server
	fault                fault
	served               atomic.Int64
	broken, rejectTLS    atomic.Bool
	disconnect, shutdown func()
}

var errNotFound = status.Error(codes.NotFound, "not found")

// serve starts an endpoint whose ID is VARIANT or VARIANT-SUFFIX.
func (t *trial) serve(id string, f fault) *backend {
	variant, _, _ := strings.Cut(id, "-")
	b := &backend{fault: f}
	rpc := grpc.NewServer(grpc.UnknownServiceHandler(b.serveGRPC))
	b.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") == "application/grpc" {
			rpc.ServeHTTP(w, r)
		} else {
			b.serveHTTP(w, r)
		}
	}))
	// Not an ephemeral port: another trial must not inherit it once it is closed.
	t.Must(b.server.Listener.Close())
	listener, err := net.Listen("tcp", t.Address())
	t.Must(err)
	b.server.Listener, b.server.EnableHTTP2, b.server.Config.ErrorLog = listener, true, log.New(io.Discard, "", 0)
	b.server.Config.BaseContext = func(net.Listener) context.Context { return t.ctx }
	b.server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if b.rejectTLS.Load() {
			return nil, errInjected
		}
		return nil, nil
	}}
	if t.plaintext {
		b.server.Config.ConnState = func(conn net.Conn, _ http.ConnState) {
			if b.rejectTLS.Load() { // the nearest equivalent
				_ = conn.Close()
			}
		}
		b.server.Start()
	} else {
		b.server.StartTLS()
	}
	t.Cleanup(func() { _ = b.server.Config.Close() })

	link, disconnect := context.WithCancel(t.rig.Context())
	client := t.DialSDK(t.service, dona.WithDialer(func(_ context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(link, "tcp", address)
		if err == nil {
			context.AfterFunc(link, func() { _ = conn.Close() })
		}
		return conn, err
	}))
	registration, err := client.Register(t.ctx, dona.OwnEndpoint{Service: t.service, ID: id, Variant: variant, Address: listener.Addr().String()})
	t.Must(err)
	t.Must(registration.Wait(t.ctx))
	b.disconnect = disconnect
	b.shutdown = func() {
		t.Must(errors.Join(registration.DrainAndWait(t.ctx), b.server.Config.Close(), registration.Close(t.ctx)))
	}
	return b
}

// respond is the application. send writes one message of the response.
func (b *backend) respond(ctx context.Context, kind callKind, flush, send func()) error {
	if b.broken.Load() {
		return errInjected
	}
	if b.fault != nil {
		if err := b.fault(ctx, b.served.Add(1), flush); err != nil {
			return err
		}
	}
	if kind == cancelWaiting {
		return hanging(ctx, 0, flush)
	}
	if send(); kind == cancelReading || kind == stream {
		return stalling(ctx, 0, flush)
	}
	return nil
}

func (b *backend) serveHTTP(w http.ResponseWriter, r *http.Request) {
	kind := callKind(path.Base(r.URL.Path))
	if kind == stream {
		w.Header().Set("Content-Type", "text/event-stream")
	}
	_, err := io.Copy(io.Discard, r.Body)
	if err == nil {
		err = b.respond(r.Context(), kind, w.(http.Flusher).Flush, func() { _, _ = io.WriteString(w, "data: ok\n\n") })
	}
	if errors.Is(err, errNotFound) {
		w.WriteHeader(http.StatusNotFound)
	} else if err != nil {
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func (b *backend) serveGRPC(_ any, s grpc.ServerStream) error {
	if err := s.RecvMsg(&donav1.Empty{}); err != nil {
		return err
	}
	method, _ := grpc.MethodFromServerStream(s)
	sent := false
	flush := func() {
		if !sent {
			_ = s.SendHeader(nil)
		}
	}
	return b.respond(s.Context(), callKind(path.Base(method)), flush, func() { sent = s.SendMsg(&donav1.Empty{}) == nil })
}
