package dona_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// scripted runs the steps in the request's path, then ends the response.
func scripted(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		return
	}
	control := http.NewResponseController(w)
	for step := range strings.SplitSeq(r.URL.Path, "/") {
		switch name, value, _ := strings.Cut(step, "="); name {
		case "404":
			w.WriteHeader(http.StatusNotFound)
		case "500":
			w.WriteHeader(http.StatusInternalServerError)
		case "events":
			w.Header().Set("Content-Type", "text/event-stream")
		case "grpc":
			w.Header().Set("Content-Type", "application/grpc")
		case "header":
			w.Header().Set("Grpc-Status", value)
		case "trailer":
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", value)
		case "data":
			_, _ = io.WriteString(w, "data")
			_ = control.Flush()
		case "sleep":
			time.Sleep(time.Second)
		case "hang":
			<-r.Context().Done()
		case "crash":
			panic(http.ErrAbortHandler)
		case "upgrade":
			conn, _, _ := control.Hijack()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
			all, _ := io.ReadAll(conn)
			_, _ = conn.Write(all)
			_ = conn.Close()
		}
	}
}

// scriptedClient serves scripted at the given addresses of n.
func scriptedClient(t *testing.T, n *donatest.Network, config dona.TransportConfig, addresses ...string) *http.Client {
	for _, address := range addresses {
		server := &http.Server{Handler: http.HandlerFunc(scripted)}
		go server.Serve(n.Listen(address))
		t.Cleanup(func() { _ = server.Close(); time.Sleep(time.Minute) })
	}
	config.Base = n.Transport()
	return &http.Client{Transport: n.Client.Transport(config)}
}

func fetchAll(ctx context.Context, client *http.Client, method, path string, body io.Reader) error {
	req, _ := http.NewRequestWithContext(ctx, method, "http://checkout/"+path, body)
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.ReadAll(resp.Body)
	return err
}

func TestHTTPOutcomes(t *testing.T) {
	const limit = 4 * time.Second
	stall := func(r *http.Request) {
		body, w := io.Pipe()
		r.Method, r.Body = "POST", body
		time.AfterFunc(2*limit, func() { _ = w.Close() })
	}
	grpcTimeout := func(r *http.Request) {
		r.Header.Set("Content-Type", "application/grpc")
		r.Header.Set("Grpc-Timeout", "4S")
	}
	fetchBy := func(agent string) func(*http.Request) {
		return func(r *http.Request) {
			r.Header.Set("Sec-Fetch-Mode", "cors")
			r.Header.Set("User-Agent", agent)
		}
	}
	for _, c := range []struct {
		name, path, end, want string
		prepare               func(*http.Request)
		readAfter             time.Duration
		err                   error
		requestError          bool
	}{
		{name: "success", path: "sleep/data", want: "ok 200 1s"},
		{name: "error status", path: "500", want: "failed 500 0s"},
		{name: "failure hook", path: "404", end: "hook", want: "failed 404 0s"},
		{name: "deadline", path: "hang", end: "deadline", want: "failed timeout 4s", err: context.DeadlineExceeded},
		{name: "client timeout", path: "hang", end: "client", want: "failed timeout 4s"},
		{name: "upstream timeout", path: "hang", end: "upstream", want: "failed timeout 4s", err: dona.ErrUpstreamTimeout},
		{name: "stalled body", path: "data/hang", end: "client", want: "failed timeout 4s"},
		{name: "idle body", path: "data/hang", end: "upstream", want: "failed timeout 4s", err: dona.ErrUpstreamTimeout},
		{name: "truncated body", path: "data/crash", want: "failed reset 0s"},
		{name: "slow body", path: "data/sleep/sleep/data", want: "ok 200 2s"},
		{name: "slow reader", path: "data/sleep/data", end: "upstream", readAfter: 2 * limit, want: "ok 200 0s"},
		{name: "slow reader's deadline", path: "data/hang", end: "deadline", readAfter: 2 * limit, want: "ok 200 0s"},
		{name: "cancel before headers", path: "hang", end: "cancel", want: "abandoned 4s"},
		{name: "cancel in body", path: "data/hang", end: "cancel", want: "abandoned 4s"},
		{name: "a page moves on", path: "hang", end: "cancel early", prepare: fetchBy("Mozilla/5.0")},
		{name: "a page gives up", path: "hang", end: "cancel", prepare: fetchBy("Mozilla/5.0"), want: "abandoned 4s"},
		{name: "a program gives up early", path: "hang", end: "cancel early", prepare: fetchBy("node"), want: "abandoned 1s"},
		{name: "cancel after error status", path: "500/data/hang", end: "cancel", want: "failed 500 4s"},
		{name: "stream cancelled", path: "events/sleep/data/hang", end: "cancel", want: "ok 200 1s"},
		{name: "stream deadline", path: "events/data/hang", end: "deadline", want: "ok 200 0s"},
		{name: "quiet stream", path: "events/data" + strings.Repeat("/sleep", 6), end: "upstream", want: "ok 200 0s"},
		{name: "flowing body", path: strings.Repeat("data/sleep/", 6), end: "deadline", want: "ok 200 0s"},
		{name: "grpc trailer", path: "grpc/data/trailer=13", want: "failed Internal 0s"},
		{name: "grpc header", path: "grpc/header=5", want: "ok NotFound 0s"},
		{name: "grpc without status", path: "grpc/data", want: "failed Unknown 0s"},
		{name: "grpc timeout", path: "hang", end: "cancel", prepare: grpcTimeout, want: "failed timeout 4s"},
		{name: "grpc stream timeout", path: "grpc/data/hang", end: "cancel", prepare: grpcTimeout, want: "ok OK 0s"},
		{name: "stalled upload", end: "upstream", prepare: stall, err: dona.ErrUploadStalled, requestError: true},
		{name: "deadline in upload", end: "deadline", prepare: stall},
		{name: "invalid header", prepare: func(r *http.Request) { r.Header.Set("A", "\n") }, requestError: true},
		{name: "invalid scheme", prepare: func(r *http.Request) { r.URL.Scheme = "ftp" }, requestError: true},
		{name: "body error", err: io.ErrNoProgress, requestError: true, prepare: func(r *http.Request) {
			r.Method, r.Body = "POST", io.NopCloser(iotest.ErrReader(io.ErrNoProgress))
		}},
		{name: "short body", requestError: true, prepare: func(r *http.Request) {
			r.Method, r.Body, r.ContentLength = "POST", io.NopCloser(strings.NewReader("x")), 5
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := donatest.NewNetwork(t, donatest.Canary(1))
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				var config dona.TransportConfig
				var clientTimeout time.Duration
				switch c.end {
				case "hook":
					config.Failure = func(r *http.Response) bool { return r.StatusCode >= 400 }
				case "upstream":
					config.Timeout = limit
				case "client":
					clientTimeout = limit
				case "cancel":
					time.AfterFunc(limit, func() { cancel(errors.New("a sibling failed")) })
				case "cancel early":
					time.AfterFunc(900*time.Millisecond, func() { cancel(nil) })
				case "deadline":
					var stop func()
					ctx, stop = context.WithTimeout(ctx, limit)
					defer stop()
				}
				client := scriptedClient(t, n, config, "canary-0:80")
				client.Timeout = clientTimeout
				req, _ := http.NewRequestWithContext(ctx, "GET", "http://checkout/"+c.path, nil)
				if c.prepare != nil {
					c.prepare(req)
				}
				resp, err := client.Do(req)
				if err == nil {
					time.Sleep(c.readAfter)
					_, err = io.ReadAll(resp.Body)
					_ = resp.Body.Close()
				}
				if c.err != nil && !errors.Is(err, c.err) || errors.As(err, new(*dona.RequestError)) != c.requestError {
					t.Errorf("unexpected error: %v", err)
				}
				n.Expect("v2", c.want)
			})
		})
	}
}

func TestOpenCallsAndStreamGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1)
		n := donatest.NewNetwork(t, s, dona.WithStreamGrace(time.Minute))
		client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ended := make(chan error, 4)
		for _, path := range []string{"hang", "data/hang", "events/data/hang", "upgrade"} {
			go func() { ended <- fetchAll(ctx, client, "GET", path, nil) }()
		}
		time.Sleep(35 * time.Second)
		n.ExpectOpen("2 streaming, 2 waiting 32s")
		s.QuarantinedVariants = []string{"v2"}
		n.Publish(s)
		if time.Sleep(59 * time.Second); len(ended) != 0 {
			t.Fatal("a call ended within the grace period")
		}
		for range 2 {
			if err := <-ended; !errors.Is(err, dona.ErrVariantWithdrawn) {
				t.Errorf("stream ended with %v", err)
			}
		}
		n.Expect("v2", "ok 101 0s, ok 200 0s")
		cancel()
		time.Sleep(5 * time.Second)
		n.ExpectOpen("0 waiting 0s")
		sent := len(n.Batches())
		if time.Sleep(time.Minute); len(n.Batches()) != sent {
			t.Error("an idle client keeps reporting")
		}
	})
}

func TestDrainingEndpointIsReportedBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1)
		n := donatest.NewNetwork(t, s, dona.WithReportInterval(time.Hour))
		client := scriptedClient(t, n, dona.TransportConfig{}, "canary-0:80")
		go fetchAll(t.Context(), client, "GET", "events/data/sleep/sleep/crash", nil)
		time.Sleep(time.Second)
		s.Endpoints[0].LbWeight, s.Endpoints[1].LbWeight = 0, 0
		n.Publish(s)
		time.Sleep(2 * time.Second)
		var got []string
		for _, b := range n.Batches() {
			for _, a := range b.Applied {
				got = append(got, fmt.Sprint(a.Version, a.BusyEndpoints))
			}
		}
		if len(got) < 2 || !slices.Equal(got[len(got)-2:], []string{"2 [canary-0]", "2 []"}) {
			t.Errorf("confirmations: %q", got)
		}
		_ = n.Client.Close()
		n.Expect("v2", "ok 200 0s") // a draining endpoint may cut its streams
	})
}

func TestUpgradeHalfClose(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(scripted))
	defer server.Close()
	h := startHost(t)
	h.publish(&donav1.ConfigSnapshot{Service: "checkout", Version: 1,
		Endpoints: []*donav1.Endpoint{{Id: "a", Address: server.Listener.Addr().String(), Variant: "v1", LbWeight: 1}}})
	c := dial(t, h.address)
	ready(t, c.Service("checkout"))
	resp, err := (&http.Client{Transport: c.Transport(dona.TransportConfig{})}).Get("http://checkout/upgrade")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	_, _ = io.WriteString(resp.Body.(io.Writer), "ping")
	if err := resp.Body.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(resp.Body); string(got) != "ping" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestStreamGraceInterruptsAnHTTP2Upload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := donatest.Canary(1)
		n := donatest.NewNetwork(t, s, dona.WithStreamGrace(time.Second))
		base := n.Transport()
		base.Protocols = &http.Protocols{}
		base.Protocols.SetUnencryptedHTTP2(true)
		server := &http.Server{Protocols: base.Protocols, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.Body = http.NoBody // respond while the upload is open
			scripted(w, r)
		})}
		go server.Serve(n.Listen("canary-0:80"))
		defer server.Close()
		body, w := io.Pipe()
		defer w.Close()
		client := &http.Client{Transport: n.Client.Transport(dona.TransportConfig{Base: base})}
		ended := make(chan error, 1)
		go func() { ended <- fetchAll(t.Context(), client, "POST", "grpc/data/hang", body) }()
		synctest.Wait()
		s.QuarantinedVariants = []string{"v2"}
		n.Publish(s)
		n.Expect("v2", "ok OK 0s")
		if len(ended) == 0 || !errors.Is(<-ended, dona.ErrVariantWithdrawn) {
			t.Error("the stream did not end with ErrVariantWithdrawn")
		}
	})
}
