package host_test

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// initCluster does what dona-host init does. It returns the host's flags and an admin.
func initCluster(t *testing.T, extra map[string]string) (map[string]string, svidtest.Source) {
	t.Helper()
	flags := map[string]string{"dev": "false", "trust-domain": domain, "data-dir": filepath.Join(t.TempDir(), "data")}
	maps.Copy(flags, extra)
	c, err := config.Load("", nil, flags)
	check(t, err)
	operator, err := host.IssueOperator(t.Context(), c, host.OperatorRequest{Name: "ann"}, hclog.NewNullLogger())
	check(t, err)
	svid, err := x509svid.Parse(operator.Cert, operator.Key)
	check(t, err)
	bundle, err := x509bundle.Parse(svid.ID.TrustDomain(), operator.Bundle)
	check(t, err)
	return flags, svidtest.Source{SVID: svid, Bundle: bundle}
}

// adminClient opens a new connection, which verifies both certificates.
func (r *running) adminClient(source identity.Source) donav1.HostAdminClient {
	return donav1.NewHostAdminClient(r.connect(credentials.NewTLS(identity.ClientTLS(source))))
}

func TestAdoptingAnEmptyStoreKeepsIdentities(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	server := redistest.Start(t, redistest.Safe...)
	flags, admin := initCluster(t, map[string]string{"store": "redis://" + server.Addr})
	first := start(t, flags)
	flags["data-dir"] = filepath.Join(t.TempDir(), "data")
	check(t, os.MkdirAll(filepath.Join(flags["data-dir"], "ca"), 0o700))
	keys, err := filepath.Glob(filepath.Join(first.dir, "ca", "*.pem"))
	check(t, err)
	for _, name := range []string{filepath.Join("ca", filepath.Base(keys[0])), "attestation.key"} {
		check(t, os.Link(filepath.Join(first.dir, name), filepath.Join(flags["data-dir"], name)))
	}
	hosts := []*running{first, start(t, flags)}
	_, err = first.adminClient(admin).RevokeIdentity(ctx, &donav1.RevokeIdentityRequest{SpiffeId: "svc/stolen"})
	check(t, err)

	server.Do("FLUSHALL")
	client := first.adminClient(admin)
	testwait.Until(t, "a foreign store", func() bool {
		h, err := client.GetHost(ctx, &donav1.GetHostRequest{})
		return err == nil && strings.HasPrefix(h.StoreState, "foreign")
	})
	adopt(t, client, "lost")
	for _, r := range hosts {
		testwait.Until(t, "a renewal", func() bool { _, err := identity.Renew(ctx, r.grpc, admin); return err == nil })
		_, err := os.Stat(filepath.Join(r.dir, "ca", filepath.Base(keys[0])))
		check(t, err)
		client := r.adminClient(admin)
		testwait.Until(t, "the revocation", func() bool {
			list, _ := client.ListIdentities(ctx, &donav1.ListIdentitiesRequest{})
			return len(list.GetIdentities()) > 0 && list.Identities[len(list.Identities)-1].RevokedUnix != 0
		})
	}
}
