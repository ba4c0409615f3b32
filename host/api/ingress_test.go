package api_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// watchIngress returns a function that requires the next message to list these hosts. A hidden
// rule's begins with "!".
func watchIngress(t *testing.T, conn *grpc.ClientConn, region string) func(hosts string) {
	stream, err := donav1.NewControlPlaneClient(conn).WatchIngress(ctx(t), &donav1.WatchIngressRequest{CallerRegion: region})
	fatal(t, err)
	return func(want string) {
		t.Helper()
		list, err := stream.Recv()
		fatal(t, err)
		var hosts []string
		for _, rule := range list.Rules {
			if proto.Equal(rule, &donav1.Ingress{Service: ingressrule.Hidden, Host: rule.Host, PathPrefix: "/"}) {
				rule.Host = "!" + rule.Host
			}
			hosts = append(hosts, rule.Host)
		}
		if got := strings.Join(hosts, " "); got != want {
			t.Fatalf("got rules for %q, want %q", got, want)
		}
	}
}

func (e *edge) shareWith(service, consumer string, regions ...string) {
	_, err := e.client.SetSharedService(ctx(e.t), &donav1.SetSharedServiceRequest{Service: service, Consumers: []string{consumer}, AllowedRegions: regions})
	fatal(e.t, err)
}

func (e *edge) setIngress(service, host string, remove bool) {
	_, err := e.client.SetIngress(ctx(e.t), &donav1.SetIngressRequest{Service: service, Host: host, Delete: remove})
	fatal(e.t, err)
}

func TestWatchIngressFollowsSharing(t *testing.T) {
	ca := svidtest.NewCA(t, domain)
	e := secured(t, ca)
	conn := e.as(mtls(ca.Source("/svc/edge")))
	eu, us := watchIngress(t, conn, "eu"), watchIngress(t, conn, "us")
	eu("")
	us("")
	e.shareWith("billing", "backoffice")
	e.setIngress("billing", "billing.test", false)
	eu("!billing.test")
	us("!billing.test")
	e.shareWith("shop", "edge")
	e.setIngress("shop", "shop.test", false)
	eu("shop.test !billing.test")
	us("shop.test !billing.test")
	e.shareWith("billing", "edge", "eu")
	eu("billing.test shop.test")
	e.shareWith("shop", "backoffice")
	eu("billing.test !shop.test")
	us("!billing.test !shop.test")
	e.setIngress("billing", "billing.test", true)
	eu("!shop.test")
}

func TestWatchIngressHidesWhatIsCorrupt(t *testing.T) {
	kept := rules.OpenCopy(t.TempDir(), hclog.NewNullLogger())
	e := newEdge(t, serving(func(o *api.Options) { o.ControlPlane.KeptRules = kept.Below }))
	for _, name := range []string{"pay", "shop"} {
		e.shareWith(name, "*")
		e.setIngress(name, name+".test", false)
	}
	fatal(t, e.store.Update(ctx(t), store.Hard, func(tx store.Tx) error {
		ids, err := tx.Scan("svc/shop/ingress", 0, 0, 0)
		if err != nil {
			return err
		}
		key := service.IngressPrefix + ids[0].Member
		record, err := tx.Get(key)
		kept.Add(key, []*rules.Rule{{Value: record.Value, ChangedMs: 1}})
		return errors.Join(err, tx.Put(key, []byte{0xff}), tx.Put(sharing.Key("pay"), []byte{0xff}))
	}))
	expect := watchIngress(t, e.conn, "")
	expect("!pay.test !shop.test")

	repair := &donav1.SetIngressRequest{Service: "shop", Host: "shop.test"}
	_, err := e.client.SetIngress(ctx(t), repair)
	expectFailure(t, err, codes.FailedPrecondition, "--clear-regions")
	repair.ClearRegions = true
	_, err = e.client.SetIngress(ctx(t), repair)
	fatal(t, err)
	expect("shop.test !pay.test")
}

func TestWatchIngressAcrossHostsAndStoreOutage(t *testing.T) {
	hosts := twins(t)
	writer, reader := hosts[0], hosts[1]
	expect := watchIngress(t, reader.conn, "")
	expect("")
	writer.shareWith("shop", "*")
	writer.setIngress("shop", "a.test", false)
	expect("a.test")
	reader.way.shut.Store(true)
	writer.setIngress("shop", "b.test", false)
	watchIngress(t, reader.conn, "")("a.test")
	reader.way.shut.Store(false)
	expect("a.test b.test")
}
