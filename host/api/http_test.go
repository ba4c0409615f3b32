package api_test

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/internal/testwait"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestInvalidJSONChangesNothing(t *testing.T) {
	s := newSite(t)
	u := s.login(s.newToken("admin").Token)
	const valid = `{"service":"web","strategy":"round-robin"`
	before := s.written()
	expect := func(name, method, path string, body io.Reader, want int, cause string, headers ...string) {
		t.Helper()
		code, reply := u.send(method, controlPlane+path, body, headers...)
		var failure wireError
		fatal(t, reply.Decode(&failure))
		if code != want || !strings.Contains(failure.Message, cause) || len(failure.Message) > 256 {
			t.Errorf("%.80s: %d %q, want %d and %q", name, code, failure.Message, want, cause)
		}
	}
	nested := func(open, end string) string {
		return valid + `,"strategy_config":{"a":` + strings.Repeat(open, 30_000) + "1" + strings.Repeat(end, 30_000) + "}}"
	}
	for body, cause := range map[string]string{
		valid: "unexpected EOF", valid + "}}": "syntax error", valid + ",}": "line 1:", "[]": "unexpected token", "null": "unexpected token",
		valid + `,"probee":"http"}`: `unknown field "probee"`, valid + `,"service":"db"}`: "duplicate field", valid + `,"probe":7}`: "probe",
		valid + ",\"probe\":\"\xff\"}": "invalid UTF-8", "\xff\xfe{\x00}\x00": "UTF-16", `{"` + x(100_000) + `":1}`: "unknown field",
		nested("[", "]"): "nested more than 64", nested(`{"a":`, "}"): "nested more than 64",
	} {
		expect(body, "POST", "SetServicePolicy", strings.NewReader(body), 400, cause)
	}
	large := valid + strings.Repeat(" ", 256<<10) + "}"
	for _, path := range []string{"SetServicePolicy", "WatchStatus"} {
		expect("truncated", "POST", path, strings.NewReader("{"), 400, "unexpected EOF")
		expect("large", "POST", path, strings.NewReader(large), 413, "262144 bytes")
		expect("chunked", "POST", path, io.MultiReader(strings.NewReader(large)), 413, "262144 bytes")
		expect("form", "POST", path, strings.NewReader(valid+"}"), 415, "Content-Type", "Content-Type", "text/plain")
		expect("gzip", "POST", path, strings.NewReader(valid+"}"), 415, "Content-Encoding", "Content-Encoding", "gzip")
		expect("GET", "GET", path, nil, 405, "POST")
	}
	if s.written() != before {
		t.Error("an invalid request changed the store")
	}
	code, _ := u.send("POST", controlPlane+"SetServicePolicy", strings.NewReader("\uFEFF"+valid+"}\r\n"), "Content-Type", "application/json;charset=UTF-8")
	if code != http.StatusOK || s.status("web").Policy.Strategy != "round-robin" {
		t.Errorf("the valid request returned %d", code)
	}
}

func TestWatchWithConnectClients(t *testing.T) {
	s := newSite(t)
	u := s.login("/admin/ann")
	spec := connect.Spec{Procedure: controlPlane + "WatchConfig", StreamType: connect.StreamTypeServer}
	for name, options := range map[string][]connecthttp.Option{"json": {connecthttp.WithProtoJSON()}, "proto": nil, "grpc-web": {connecthttp.WithGRPCWeb()}} {
		client := connect.NewClient(connecthttp.NewTransport(u.http, "https://"+s.https, options...))
		watch, err := client.CallServerStream(ctx(t), spec, &donav1.WatchConfigRequest{Service: name})
		fatal(t, err)
		for flags := range 2 {
			var snapshot donav1.ConfigSnapshot
			fatal(t, watch.Receive(&snapshot))
			if snapshot.Service != name || len(snapshot.Flags) != flags {
				t.Fatalf("%s: %v", name, &snapshot)
			}
			s.createServices(name)
		}
		fatal(t, watch.Close())
	}
	testwait.Until(t, "the watches end with their clients", func() bool { return s.ended(controlPlane+"WatchConfig") == 3 })
}

func TestRateLimitOverHTTPReportsItsDelay(t *testing.T) {
	s := newSite(t)
	client := connect.NewClient(connecthttp.NewTransport(s.login("/admin/ann").http, "https://"+s.https))
	spec := connect.Spec{Procedure: donav1.HostAdmin_CheckStore_FullMethodName}
	call, info := connect.NewClientContext(ctx(t))
	var limited *connect.Error
	testwait.Until(t, "the rate limit applies", func() bool {
		return errors.As(client.CallUnary(call, spec, &donav1.CheckStoreRequest{}, &emptypb.Empty{}), &limited)
	})
	if delay := info.ResponseHeader().Get("Retry-After"); limited.Code() != connect.CodeResourceExhausted || delay != "1" {
		t.Errorf("got %v with Retry-After %q", limited, delay)
	}
	if !slices.ContainsFunc(limited.Details(), func(d *connect.ErrorDetail) bool { return d.Type == "google.rpc.RetryInfo" }) {
		t.Errorf("the details are %v", limited.Details())
	}
}

func TestLimitsAreSharedBetweenTransports(t *testing.T) {
	var memory atomic.Uint64
	s := newSite(t, serving(func(o *api.Options) {
		o.Caps.StreamsPerPeer, o.Memory = 3, func() (uint64, uint64) { return memory.Load(), 100 }
	}))
	s.createServices("web")
	u := s.login("/admin/bob")
	for transport, call := range u.transports() {
		var err error
		testwait.Until(t, "the rate limit applies", func() bool { err = call(donav1.HostAdmin_CheckStore_FullMethodName, "{}"); return err != nil })
		refused(t, transport, err, codes.ResourceExhausted, "rate limit")
	}
	u.watchAll() // one on each of three transports
	for transport, call := range u.transports() {
		refused(t, transport, call(getCaller, "{}"), codes.ResourceExhausted, "concurrent calls")
	}
	memory.Store(99)
	for _, call := range s.login("/admin/eve").transports() {
		testwait.Until(t, "load is shed", func() bool {
			return strings.Contains(status.Convert(call(controlPlane+"ListServices", "{}")).Message(), "memory")
		})
	}
	if code, _ := s.login(extractionToken).send("GET", "/v1/availability", nil); code != http.StatusServiceUnavailable {
		t.Errorf("/v1 returned %d under memory pressure", code)
	}
}
