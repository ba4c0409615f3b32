package host_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidtest"
)

func secondAdmin(t *testing.T, flags map[string]string) svidtest.Source {
	t.Helper()
	c, err := config.Load("", nil, flags)
	check(t, err)
	operator, err := host.IssueOperator(t.Context(), c, host.OperatorRequest{Name: "bob"}, hclog.NewNullLogger())
	check(t, err)
	svid, err := x509svid.Parse(operator.Cert, operator.Key)
	check(t, err)
	bundle, err := x509bundle.Parse(svid.ID.TrustDomain(), operator.Bundle)
	check(t, err)
	return svidtest.Source{SVID: svid, Bundle: bundle}
}

func TestSilentEndpointServesUntilItIsRevoked(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, stillListed := range []bool{false, true} {
		t.Run(map[bool]string{false: "missed heartbeats", true: "host restarted"}[stillListed], func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			app := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
			defer app.Close()
			flags, admin := initCluster(t, map[string]string{"heartbeat": map[bool]string{false: "200ms", true: "1m"}[stillListed]})
			owner := secondAdmin(t, flags) // an admin cannot revoke itself
			r := start(t, flags)
			conn, err := grpc.NewClient(r.grpc, grpc.WithTransportCredentials(credentials.NewTLS(identity.ClientTLS(owner))))
			check(t, err)
			defer func() { _ = conn.Close() }()
			stream, err := donav1.NewControlPlaneClient(conn).RegisterEndpoint(ctx)
			check(t, err)
			check(t, stream.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: "a", Address: app.Listener.Addr().String(), Variant: "v1"}))
			_, err = stream.Header()
			check(t, err)
			if stillListed {
				check(t, r.stop())
				r = start(t, flags)
			}
			operator := r.adminClient(admin)
			if !stillListed {
				until(t, "the alarm", func() bool {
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
			_, err = operator.RevokeIdentity(ctx, &donav1.RevokeIdentityRequest{SpiffeId: "admin/bob"})
			check(t, err)
			until(t, "the revocation", func() bool { return !serves() })
		})
	}
}
