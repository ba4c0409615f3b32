package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

const payFlags = `service: pay
segments:
  vips: {match: ["email in vip@example.org"]}
  staff: {match: ["email in staff@example.org"]}
  testers: {match: ["email in tester@example.org"]}
  unused: {match: ["email in unused@example.org"]}
flags:
  limit: {type: bool, server_only: true, match: ["segment(vips) -> true", "segment(staff) -> true"]}
  banner: {type: bool, match: ["flag(limit) in true -> true"]}
  dark: {type: bool, match: ["segment(staff) -> true"]}
  ready: {type: bool, server_only: true, match: ["segment(testers) -> true"]}
  hint: {type: bool, match: ["flag(ready) in true -> true"]}
  route: {server_only: true, match: ["flag(ready) in true -> v2"]}
`

const (
	allPayFlags    = "banner dark hint limit ready route segment:staff segment:testers segment:unused segment:vips"
	publicPayFlags = "dark hint ready route segment:staff segment:testers"
)

func newPaySite(t *testing.T) *site {
	s := newSite(t)
	s.applyFile(payFlags)
	return s
}

func (s *site) applyFile(content string) {
	s.t.Helper()
	reply, err := donav1.NewDeclarativeClient(s.conn).Apply(ctx(s.t), &donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "pay.yaml", Content: content}}})
	fatal(s.t, err)
	if len(reply.Problems) > 0 {
		s.t.Fatal(reply.Problems)
	}
}

func (s *site) sharePay(consumers ...string) {
	s.t.Helper()
	_, err := s.client.SetSharedService(ctx(s.t), &donav1.SetSharedServiceRequest{Service: "pay", Consumers: consumers, Delete: len(consumers) == 0})
	fatal(s.t, err)
}

func (s *site) watchPay(path string, req *donav1.WatchConfigRequest) donav1.ControlPlane_WatchConfigClient {
	s.t.Helper()
	req.Service = "pay"
	stream, err := donav1.NewControlPlaneClient(s.login(path).overGRPC).WatchConfig(ctx(s.t), req)
	fatal(s.t, err)
	return stream
}

// expectFlags checks the next frame, which must be a full one with a valid checksum.
func expectFlags(t *testing.T, stream donav1.ControlPlane_WatchConfigClient, want string) *donav1.ConfigSnapshot {
	t.Helper()
	frame, err := stream.Recv()
	fatal(t, err)
	var keys []string
	for _, f := range frame.Flags {
		keys = append(keys, f.Flag)
	}
	if got := strings.Join(keys, " "); got != want {
		t.Fatalf("the snapshot has the flags %q, want %q", got, want)
	}
	total, count := digest.SumOfSnapshot(frame)
	if sum := total.Checksum(count); !slices.Equal(sum[:], frame.Checksum) {
		t.Fatal("the checksum does not match")
	}
	return frame
}

func TestServerOnlyFlagsGoToTheirServiceAndNamedConsumers(t *testing.T) {
	s := newPaySite(t)
	expectFlags(t, s.watchPay("/svc/pay", &donav1.WatchConfigRequest{}), allPayFlags)
	expectFlags(t, s.watchPay("/admin/ann", &donav1.WatchConfigRequest{}), allPayFlags)
	expectFlags(t, s.watchPay("/admin/ann", &donav1.WatchConfigRequest{CallerService: "blog"}), publicPayFlags)
	expectFlags(t, s.watchPay("/ns/shop/sa/blog", &donav1.WatchConfigRequest{}), publicPayFlags)
	blog, reports := s.watchPay("/svc/blog", &donav1.WatchConfigRequest{}), s.watchPay("/svc/reports", &donav1.WatchConfigRequest{AcceptDelta: true})
	expectFlags(t, blog, publicPayFlags)
	expectFlags(t, reports, publicPayFlags)

	for _, withdraw := range [][]string{{"*"}, nil} {
		s.sharePay("*", "reports")
		expectFlags(t, blog, publicPayFlags)
		expectFlags(t, reports, allPayFlags)
		s.sharePay(withdraw...)
		expectFlags(t, blog, publicPayFlags)
		expectFlags(t, reports, publicPayFlags)
	}
}

func TestDeltasOmitServerOnlyFlags(t *testing.T) {
	s := newPaySite(t)
	blog := s.watchPay("/svc/blog", &donav1.WatchConfigRequest{AcceptDelta: true})
	expectFlags(t, blog, publicPayFlags)
	s.applyFile(strings.ReplaceAll(payFlags, "vip@", "other@"))
	if delta := expectDelta(t, blog); len(delta.Flags)+len(delta.RemovedFlags) > 0 {
		t.Errorf("after a private change: %v", delta)
	}
	s.applyFile(strings.ReplaceAll(payFlags, "dark: {", "dark: {server_only: true, "))
	if delta := expectDelta(t, blog); len(delta.Flags) > 0 || !slices.Equal(delta.RemovedFlags, []string{"dark", "segment:staff"}) {
		t.Errorf("after a flag became server-only: %v", delta)
	}
}

func expectDelta(t *testing.T, stream donav1.ControlPlane_WatchConfigClient) *donav1.ConfigSnapshot {
	t.Helper()
	frame, err := stream.Recv()
	fatal(t, err)
	if frame.Form != donav1.ConfigSnapshot_FORM_DELTA {
		t.Fatalf("want a delta, got %v", frame)
	}
	return frame
}

// An earlier release sent every caller what the service itself gets, and a client rejects a second
// checksum for the version that it has.
func TestCachedServerOnlyFlagsAreReplacedByANewVersion(t *testing.T) {
	s := newPaySite(t)
	cached := expectFlags(t, s.watchPay("/svc/pay", &donav1.WatchConfigRequest{}), allPayFlags)
	blog := s.watchPay("/svc/blog", &donav1.WatchConfigRequest{LastVersion: cached.Version, LastChecksum: cached.Checksum, AcceptDelta: true})
	replaced := expectFlags(t, blog, publicPayFlags)
	if replaced.Version <= cached.Version {
		t.Errorf("version %d replaces %d", replaced.Version, cached.Version)
	}
	frame, err := s.watchPay("/svc/blog", &donav1.WatchConfigRequest{LastVersion: replaced.Version, LastChecksum: replaced.Checksum}).Recv()
	fatal(t, err)
	if frame.Form != donav1.ConfigSnapshot_FORM_UNCHANGED {
		t.Errorf("after a reconnect: %v", frame)
	}
}

func TestEveryBoundaryViewOmitsServerOnlyFlags(t *testing.T) {
	s := newPaySite(t)
	for _, region := range []*donav1.SetRegionRequest{{Name: "us-east"}, {Name: "eu-west", Boundary: new("eu")}} {
		_, err := donav1.NewRegionsClient(s.conn).SetRegion(ctx(t), region)
		fatal(t, err)
	}
	for _, region := range []string{"eu-west", "us-east", "mistyped", ""} {
		own := expectFlags(t, s.watchPay("/svc/pay", &donav1.WatchConfigRequest{CallerRegion: region}), allPayFlags)
		public := expectFlags(t, s.watchPay("/svc/blog", &donav1.WatchConfigRequest{CallerRegion: region}), publicPayFlags)
		own.Flags, own.Checksum = public.Flags, public.Checksum
		if !proto.Equal(own, public) {
			t.Errorf("in region %q, more than the flags differ:\n%v\n%v", region, own, public)
		}
	}
}

func TestCorruptFlagRevealsNoSegment(t *testing.T) {
	s := newPaySite(t)
	fatal(t, s.store.Update(ctx(t), store.Hard, func(tx store.Tx) error { return tx.Put("svc/pay/flag/limit", []byte{0xff}) }))
	expectFlags(t, s.watchPay("/svc/blog", &donav1.WatchConfigRequest{}), "banner "+publicPayFlags)
}

func TestExplainNamesWithheldFlags(t *testing.T) {
	s := newPaySite(t)
	expect := func(caller, flag, want string) {
		t.Helper()
		reply, err := donav1.NewInsightsClient(s.conn).Explain(ctx(t), &donav1.ExplainRequest{Service: "pay", Flag: flag, CallerService: caller})
		fatal(t, err)
		if got := fmt.Sprint(reply.Flags); !strings.Contains(got, want) {
			t.Errorf("%s reads %q: %s, want %s", caller, flag, got, want)
		}
	}
	expect("blog", "limit", "blog does not receive this flag, which is server-only")
	expect("blog", "", "which depends on the server-only flag limit")
	expect("blog", "dark", "false")
	expect("pay", "limit", "false")
	s.sharePay("blog")
	expect("blog", "limit", "false")
	expect("shop", "dark", "pay is not shared with shop")
}
