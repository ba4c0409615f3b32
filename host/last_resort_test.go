package host_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// enrollService returns an identity that the host has issued for a service.
func (r *running) enrollService(admin identity.Source, service string) svidtest.Source {
	r.t.Helper()
	token, err := r.adminClient(admin).CreateToken(r.t.Context(), &donav1.CreateTokenRequest{Service: service, TtlSeconds: 600})
	check(r.t, err)
	svid, err := identity.Bootstrap(r.t.Context(), r.bootstrap, identity.Request{Token: token.Token})
	check(r.t, err)
	return svidtest.Source{SVID: svid.X509, Bundle: svid.Bundle}
}

func TestSilentEndpointServesUntilItIsRevoked(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	for _, stillListed := range []bool{false, true} {
		t.Run(map[bool]string{false: "missed heartbeats", true: "host restarted"}[stillListed], func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
			defer app.Close()
			flags, admin := initCluster(t, map[string]string{"heartbeat": map[bool]string{false: "200ms", true: "1m"}[stillListed]})
			r := start(t, flags)
			owner := r.enrollService(admin, "web")
			conn := r.connect(credentials.NewTLS(identity.ClientTLS(owner)))
			stream, err := donav1.NewControlPlaneClient(conn).RegisterEndpoint(ctx)
			check(t, err)
			check(t, stream.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: "a", Address: app.Listener.Addr().String(), Variant: "v1"}))
			if header, err := stream.Header(); err != nil || len(header.Get("dona-lease-id")) == 0 {
				t.Fatalf("not registered: %v", stream.RecvMsg(&donav1.RegisterAck{}))
			}
			if stillListed {
				check(t, r.stop())
				r = start(t, flags)
			}
			operator := r.adminClient(admin)
			if !stillListed {
				testwait.Until(t, "the alarm", func() bool {
					h, _ := operator.GetHost(ctx, &donav1.GetHostRequest{})
					return slices.ContainsFunc(h.GetAlarms(), func(alarm string) bool { return strings.Contains(alarm, "service web: no endpoint is eligible") })
				})
			}

			client, err := dona.Dial(ctx, r.grpc, dona.WithIdentity(admin), dona.WithoutCache())
			check(t, err)
			defer func() { _ = client.Close() }()
			transport := &http.Transport{DisableKeepAlives: true}
			serves := func() bool {
				resp, err := (&http.Client{Transport: client.Transport(dona.TransportConfig{Base: transport})}).Get("http://web/")
				return err == nil && resp.Body.Close() == nil
			}
			check(t, client.Service("web").Ready(ctx))
			if !serves() || (client.Service("web").Status().Endpoints == 1) != stillListed {
				t.Fatalf("the request failed or the endpoint has the wrong state: %+v", client.Service("web").Status())
			}
			_, err = operator.RevokeIdentity(ctx, &donav1.RevokeIdentityRequest{SpiffeId: "svc/web"})
			check(t, err)
			testwait.Until(t, "the revocation", func() bool { return !serves() })
		})
	}
}
