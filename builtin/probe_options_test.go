package builtin_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestProbeOptions(t *testing.T) {
	const token = "token-0123456789"
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/moved":
			http.Redirect(w, r, "http://shop.test/", http.StatusFound)
		case r.Header.Get("Authorization") != "Bearer "+token || r.Host != "shop.test":
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	web, secure := httptest.NewServer(api), httptest.NewTLSServer(api)
	defer web.Close()
	defer secure.Close()
	rpc := httptest.NewUnstartedServer(nil).Listener
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		md, _ := metadata.FromIncomingContext(ctx)
		if got := fmt.Sprint(md["x-key"], md[":authority"]); got != "["+token+"] [shop.test]" {
			return nil, status.Error(codes.Unauthenticated, got)
		}
		return next(ctx, req)
	}))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(rpc) }()
	defer server.Stop()
	port := func(l net.Listener) int { return l.Addr().(*net.TCPAddr).Port }

	dir := commandDir(t)
	installScript(t, dir, `echo "$DONA_CHECK_SERVICE $DONA_CHECK_VARIANT $1 [$DONA_CHECK_LABEL_NOTE] $DONA_CHECK_PORT"`, external.Command{Name: "show", Args: []string{"{{label_app_io_tier}}"}})
	settings := map[plugins.ID]plugins.PluginConfig{}
	for _, name := range []string{"http", "tcp", "grpc"} {
		settings[plugins.ID{Kind: plugins.KindProbe, Name: name}] = plugins.PluginConfig{Secrets: map[string]string{"api": token}}
	}
	h := startHostWith(t, plugins.Options{Catalog: dir, Plugins: settings})
	req := &pluginv1.CheckRequest{
		EndpointAddress: web.Listener.Addr().String(), Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC, Timeout: durationpb.New(time.Minute),
		Service: "shop", Variant: "v2", Labels: map[string]string{"rpc": fmt.Sprint(port(rpc)), "app.io/Tier": "gold", "note": "two words"},
	}
	host := object{"Host": "shop.test"}
	for _, tc := range []struct {
		probe  string
		config object
		want   string
	}{
		{"http", object{}, "FAILURE the endpoint returned 401"},
		{"http", object{"expect_status": []any{401}}, "SUCCESS"},
		{"http", object{"headers": host, "bearer_token": "secret:api", "path": "/moved"}, "SUCCESS the endpoint returned 200"},
		{"http", object{"headers": object{"authorization": "Bearer " + token}, "host": "shop.test", "port": port(secure.Listener), "tls": object{"skip_verify": true}}, "SUCCESS"},
		{"http", object{"headers": object{"X-Key": token + "\r\nX: y"}}, "must be one line"},
		{"http", object{"headers": object{"authorization": "a"}, "bearer_token": token}, "set twice"},
		{"http", object{"bearer_token": "secret:typo"}, "not in the plugin's secrets"},
		{"http", object{"port": 65536}, "/port"},
		{"grpc", object{"port_label": "rpc", "port": port(web.Listener), "headers": object{"X-Key": "secret:api", "host": "shop.test"}}, "SUCCESS"},
		{"grpc", object{"port_label": "rpc", "headers": object{"X-Key": token}}, "FAILURE the endpoint returned Unauthenticated: [***]"},
		{"tls", object{"port_label": "absent", "port": port(secure.Listener), "skip_verify": true}, "SUCCESS"},
		{"tcp", object{"port_label": "absent"}, `INCONCLUSIVE "` + req.EndpointAddress + `" is denied: its label "absent" must be a port`},
		{"tcp", object{"port_label": "note", "port": port(rpc)}, "must be a port"},
		{"tcp", object{"port_label": "rpc", "allow": []any{}}, "loopback"},
		{"tcp", object{"send": "GET / HTTP/1.0\r\nHost: shop.test\r\nAuthorization: Bearer {{password}}\r\n\r\n", "password": "secret:api", "expect": "200 OK"}, "SUCCESS"},
		{"tcp", object{"send_hex": "ff 0d0a 0d0a", "expect_hex": "343030"}, "SUCCESS"},
		{"tcp", object{"send_hex": token}, "pairs of hexadecimal digits"},
		{"tcp", object{"send": token, "send_hex": "00"}, "either send or send_hex"},
		{"exec", object{"command": "show", "port_label": "rpc"}, "SUCCESS exit code 0: shop v2 gold [] " + req.Labels["rpc"]},
	} {
		if tc.config["allow"] == nil {
			tc.config["allow"] = []any{"loopback"}
		}
		c := config(t, tc.config)
		shown := h.Redact(plugins.ID{Kind: plugins.KindProbe, Name: tc.probe}, c).String() // also before the probe's first start
		await(t, h, plugins.KindProbe, tc.probe)
		o, _ := probe.New(h).Check(t.Context(), tc.probe, c, req)
		if got := fmt.Sprintln(o.Result, o.Detail); !strings.Contains(got, tc.want) || strings.Contains(got+shown, token) {
			t.Errorf("%s %s: got %q, want %q", tc.probe, shown, got, tc.want)
		}
	}
	fresh := startHostWith(t, plugins.Options{})
	shown := fresh.Redact(plugins.ID{Kind: plugins.KindProbe, Name: "tcp"}, config(t, object{"send": token, "expect": "+OK"})).AsMap()
	if shown["send"] != "***" || shown["expect"] != "+OK" {
		t.Errorf("before the first start: %v", shown)
	}
}
