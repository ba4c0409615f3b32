//go:build linux

package canary

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing/iotest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/donagrpc"
)

type callKind string

const (
	plain         callKind = "plain"
	cancelWaiting callKind = "cancelWaiting" // cancelled before the response
	cancelReading callKind = "cancelReading" // cancelled during the response
	malformed     callKind = "malformed"
	stream        callKind = "stream" // one message, then open until the test ends
)

// A caller makes one call. The host's verdict is what the scenarios check.
type caller func(context.Context, callKind)

// paths are the ways in which an application's calls reach a service.
var paths = map[string]func(*trial) caller{
	"transport": func(t *trial) caller {
		base := &http.Transport{TLSClientConfig: t.rig.upstreamTLS, MaxIdleConnsPerHost: 64}
		return t.httpCaller(t.rig.client.Transport(dona.TransportConfig{Base: base}), "https://"+t.service)
	},
	"proxy": func(t *trial) caller { return t.http1Caller(t.rig.proxy, nil) },
	"grpc": func(t *trial) caller {
		resolver := donagrpc.Resolver(t.rig.client, donagrpc.Config{})
		return t.grpcCaller(t.DialGRPC("dona:///"+t.service, credentials.NewTLS(t.rig.upstreamTLS), grpc.WithResolvers(resolver), donagrpc.WithStreams()))
	},
	"grpc-proxy": func(t *trial) caller {
		t.expose()
		return t.grpcCaller(t.DialGRPC(t.rig.proxy, insecure.NewCredentials(), grpc.WithAuthority(t.service)))
	},
}

// protocolPaths reach plaintext endpoints through dona proxy, with each client protocol.
var protocolPaths = map[string]func(*trial) caller{
	"http1": func(t *trial) caller { return t.http1Caller(t.rig.plainProxy, nil) },
	"https": func(t *trial) caller { return t.http1Caller(t.rig.tlsProxy, t.rig.upstreamTLS) },
	"h2c":   func(t *trial) caller { return t.http2Caller("http://" + t.rig.plainProxy) },
	"h2":    func(t *trial) caller { return t.http2Caller("https://" + t.rig.tlsProxy) },
}

// http1Caller uses TLS if config is set.
func (t *trial) http1Caller(proxy string, config *tls.Config) caller {
	t.expose()
	scheme, dial := "http://", new(net.Dialer).DialContext
	if config != nil {
		scheme, dial = "https://", (&tls.Dialer{Config: config}).DialContext
	}
	call := t.httpCaller(&http.Transport{TLSClientConfig: config, MaxIdleConnsPerHost: 64}, scheme+proxy)
	return func(ctx context.Context, kind callKind) {
		if kind != malformed {
			call(ctx, kind)
		} else if conn, err := dial(ctx, "tcp", proxy); err == nil {
			context.AfterFunc(ctx, func() { _ = conn.Close() })
			fmt.Fprintf(conn, "POST /malformed HTTP/1.1\r\nHost: %s\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\nzz\r\n", t.service)
			_, _ = conn.Read(make([]byte, 512))
		}
	}
}

func (t *trial) http2Caller(base string) caller {
	t.expose()
	transport := &http.Transport{TLSClientConfig: t.rig.upstreamTLS.Clone(), Protocols: &http.Protocols{}}
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	return t.httpCaller(transport, base)
}

func (t *trial) expose() {
	_, err := t.rig.admin.SetIngress(t.ctx, &donav1.SetIngressRequest{Service: t.service, Host: t.service, PathPrefix: "/"})
	t.Must(err)
}

func (t *trial) httpCaller(transport http.RoundTripper, base string) caller {
	client := &http.Client{Transport: transport}
	t.Cleanup(client.CloseIdleConnections)
	return func(ctx context.Context, kind callKind) {
		var body io.Reader = strings.NewReader("order")
		if kind == malformed {
			body = io.MultiReader(body, iotest.ErrReader(errInjected))
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, base+"/"+string(kind), body)
		if err != nil {
			t.Error(err)
			return
		}
		req.Host = t.service
		if resp, err := client.Do(req); err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
	}
}

func (t *trial) grpcCaller(conn *grpc.ClientConn) caller {
	var calls atomic.Int64
	return func(ctx context.Context, kind callKind) {
		method, message := "/test.Shop/"+string(kind), wrapperspb.String("order")
		if t.distinctMethods {
			method = fmt.Sprintf("/test.Shop%d/%s", calls.Add(1), kind)
		}
		if kind == malformed {
			message.Value = "\xff" // cannot be marshalled
		}
		if kind != stream {
			_ = conn.Invoke(ctx, method, message, &donav1.Empty{})
			return
		}
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
		if err == nil {
			err = s.SendMsg(message)
		}
		for err == nil {
			err = s.RecvMsg(&donav1.Empty{})
		}
	}
}

// maxInFlight bounds the calls of one trial that hang or stream.
const maxInFlight = 100

// generate makes calls at the scenario's rate until the returned function is called.
func (t *trial) generate(sc scenario, call caller) (stop func()) {
	ctx, cancel := context.WithCancel(t.ctx)
	slots := make(chan struct{}, maxInFlight)
	var running sync.WaitGroup
	one := func(kind callKind) {
		defer func() { <-slots }()
		ctx, leave := context.WithCancelCause(ctx)
		defer leave(nil)
		if sc.timeout > 0 {
			var release func()
			ctx, release = context.WithTimeout(ctx, sc.timeout)
			defer release()
		}
		if kind == cancelWaiting || kind == cancelReading {
			time.AfterFunc(300*time.Millisecond, func() { leave(errors.New("the user left")) })
		}
		call(ctx, kind)
	}
	running.Go(func() {
		for i := 0; ; i++ {
			kind := plain
			if len(sc.calls) > 0 {
				kind = sc.calls[i%len(sc.calls)]
			}
			slots <- struct{}{}
			running.Go(func() { one(kind) })
			if backoff.Sleep(ctx, cmp.Or(sc.interval, 50*time.Millisecond)) != nil {
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
