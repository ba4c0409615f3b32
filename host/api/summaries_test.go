package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestBriefStatusAgreesWithTheStatus(t *testing.T) {
	onBothStores(t, func(t *testing.T, st store.Store) {
		s := newSite(t, onStore(st))
		s.createServices("a", "broken", "web")
		registering(t, s.login("/svc/web").overGRPC, "web", "a")
		fatal(t, s.start(start(nil)))
		fatal(t, st.Update(ctx(t), store.Hard, func(tx store.Tx) error { return tx.Put("svc/broken/rollout", []byte{0xff}) }))
		client := donav1.NewInsightsClient(s.conn)

		page, err := client.ListServiceSummaries(ctx(t), &donav1.ListServiceSummariesRequest{View: donav1.SummaryView_SUMMARY_VIEW_STATUS})
		fatal(t, err)
		if len(page.Services) != 3 || page.Services[1].Error == "" {
			t.Fatalf("got %v, want three services, of which the second is corrupt", page)
		}
		got, whole := page.Services[2], s.status("web")
		want := &donav1.BriefStatus{Version: whole.Config.Version, Endpoints: 1, Flags: 1, Weights: whole.Config.Weights, Alarms: whole.Health.Alarms}
		if !proto.Equal(got.Status, want) || got.Rollout.GetId() != whole.Rollout.Id {
			t.Errorf("got %v, want %v", got, want)
		}
		_, err = client.ListServiceSummaries(ctx(t), &donav1.ListServiceSummariesRequest{View: 99})
		refused(t, "an unknown view", err, codes.InvalidArgument, "view")

		exports := donav1.NewDeclarativeClient(s.conn)
		reply, err := exports.Export(ctx(t), &donav1.ExportRequest{Service: "a", MoreServices: []string{"web", "broken", "a"}})
		fatal(t, err)
		if len(reply.More) != 1 || !strings.HasPrefix(reply.More[0].Content, "service: web\n") {
			t.Errorf("got %v, want the services before the corrupt one", reply)
		}
		if _, err = exports.Export(ctx(t), &donav1.ExportRequest{Service: "broken"}); protocol.ReasonOf(err) != protocol.CorruptRecord {
			t.Errorf("got %v, want the reason %s", err, protocol.CorruptRecord)
		}
		_, err = exports.Export(ctx(t), &donav1.ExportRequest{Service: "a", MoreServices: slices.Repeat([]string{"a"}, 501)})
		refused(t, "too many services", err, codes.InvalidArgument, "more_services")
	})
}

func TestPagesKeepADeployerToItsServices(t *testing.T) {
	s := newSite(t)
	s.createServices("secret", "web")
	deployer := s.login(s.newToken("deployer", "web").Token)
	for _, c := range []struct {
		method, body, item string
		items              int
	}{
		{"Insights/ListServiceSummaries", `{"view":"SUMMARY_VIEW_STATUS"}`, `"service":`, 1},
		{"Declarative/Export", `{"service":"web","more_services":["web","secret"]}`, `"content":`, 2},
		{"ControlPlane/GetAttestation", `{"service":"web","more":[{"service":"web"},{"service":"secret"}]}`, `"report_json":`, 2},
		{"ControlPlane/GetAttestation", `{"service":"web","more":[{"service":"@host"}]}`, `"report_json":`, 1},
	} {
		reply, err := deployer.json("/dona.v1."+c.method, c.body)
		fatal(t, err)
		if n := strings.Count(reply, c.item); n != c.items {
			t.Errorf("%s %s returns %d items, want %d", c.method, c.body, n, c.items)
		}
	}
}

func TestExportOfLargeServicesIsLimitedByBytes(t *testing.T) {
	s := newSite(t)
	client := donav1.NewDeclarativeClient(s.conn)
	ids := make([]string, 4000)
	for i := range ids {
		ids[i] = fmt.Sprintf("u%099d", i)
	}
	names := []string{"a", "b", "c", "d"}
	for _, name := range names { // 400 KB each
		reply, err := client.Apply(ctx(t), serviceFile("service: "+name+"\nsegments:\n  listed:\n    match: ['@unit in "+strings.Join(ids, ",")+"']\n"))
		if err != nil || len(reply.Problems) > 0 {
			t.Fatal(err, reply.GetProblems())
		}
	}
	reply, err := client.Export(ctx(t), &donav1.ExportRequest{Service: names[0], MoreServices: names[1:]})
	fatal(t, err)
	if size := proto.Size(reply); size > 1<<20 {
		t.Errorf("the page has %d bytes", size)
	}
}
