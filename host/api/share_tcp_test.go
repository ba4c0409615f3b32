package api_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// change takes names such as "+blog -shop".
func (e *edge) changeConsumers(names string) error {
	req := &donav1.ChangeConsumersRequest{Service: "web"}
	for name := range strings.FieldsSeq(names) {
		if added, isAdded := strings.CutPrefix(name, "+"); isAdded {
			req.Add = append(req.Add, added)
		} else {
			req.Remove = append(req.Remove, strings.TrimPrefix(name, "-"))
		}
	}
	_, err := donav1.NewSharingClient(e.conn).ChangeConsumers(ctx(e.t), req)
	return err
}

func (e *edge) expectConsumers(want string) {
	e.t.Helper()
	shared := e.status("web").Shared
	if got := strings.Join(shared.GetConsumers(), " "); shared == nil || got != want || shared.Nobody != (want == "") {
		e.t.Errorf("the rule is %v, want the consumers %q", shared, want)
	}
}

func (e *edge) watchAs(caller string) donav1.ControlPlane_WatchConfigClient {
	return e.watch(&donav1.WatchConfigRequest{Service: "web", CallerService: caller})
}

func expectFailure(t *testing.T, err error, code codes.Code, part string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want %s with %q", err, code, part)
	}
}

func expectDenial(t *testing.T, watch donav1.ControlPlane_WatchConfigClient, part string) {
	t.Helper()
	var err error
	for err == nil {
		_, err = watch.Recv()
	}
	expectFailure(t, err, codes.PermissionDenied, part)
}

func TestATCPServiceAdmitsOnlyItselfUntilARuleNamesACaller(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	early := e.watchAs("blog")
	next(t, early, endpoints(0))
	stream, err := donav1.NewSharingClient(e.conn).WatchCallers(ctx(t), &donav1.WatchCallersRequest{Service: "web", Tcp: true})
	fatal(t, err)
	port := callersWatch{t, stream}
	port.expect("web", false) // before it has registered
	untilAdmits := func(w callersWatch, want string) {
		w.until(func(list *donav1.CallerList) bool { return strings.Join(list.Consumers, " ") == want })
	}

	e.register(webEndpoint("a", "v1", &heartbeat{Tcp: true}))
	expectDenial(t, early, "dona share add web --consumer blog")
	expectDenial(t, e.watchAs("shop"), "dona share add web --consumer shop")
	expectDenial(t, e.watchAs(""), "callers that have no name")
	next(t, e.watchAs("web"), endpoints(1))
	watchCallers(t, e.conn, "web").expect("web", false) // a port of the previous release
	e.expectConsumers("")

	fatal(t, e.changeConsumers("+blog"))
	admitted := e.watchAs("blog")
	next(t, admitted, endpoints(1))
	untilAdmits(port, "blog web")
	expectFailure(t, e.changeConsumers("-web"), codes.FailedPrecondition, "always admits its own")

	for range 2 {
		_, err = e.client.SetSharedService(ctx(t), &donav1.SetSharedServiceRequest{Service: "web", Delete: true})
		fatal(t, err)
	}
	expectDenial(t, admitted, "not shared with blog")
	untilAdmits(port, "web")
	e.expectConsumers("")
	if kinds := e.kinds("web"); strings.Count(kinds, "shared.set") != 1 || strings.Count(kinds, "shared.delete") != 1 {
		t.Errorf("the audit log has %s", kinds)
	}
}

func TestAConsumerCanBeAddedBeforeTheDatabaseStarts(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	fatal(t, e.changeConsumers("+blog"))
	e.register(webEndpoint("a", "v1", &heartbeat{Tcp: true}))
	e.expectConsumers("blog")
}

func TestChangingConsumersNeverSurprises(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	e.register(webEndpoint("a", "v1", &heartbeat{}))
	for _, change := range []string{"+blog", "-blog", "-*"} {
		expectFailure(t, e.changeConsumers(change), codes.FailedPrecondition, "dona share set web")
	}
	next(t, e.watchAs("shop"), endpoints(1))
	for _, invalid := range []string{"", "+Blog", "+blog +blog", "+blog -blog"} {
		expectFailure(t, e.changeConsumers(invalid), codes.InvalidArgument, "")
	}

	e.shareWith("web", "*", "eu")
	fatal(t, e.changeConsumers("+blog +shop"))
	expectFailure(t, e.changeConsumers("-blog"), codes.FailedPrecondition, "would still admit blog")
	fatal(t, e.changeConsumers("-*"))
	expectFailure(t, e.changeConsumers("-shop -blgo"), codes.NotFound, "blgo is not a consumer")
	fatal(t, e.changeConsumers("+blog"))
	e.expectConsumers("blog shop")

	fatal(t, e.changeConsumers("-blog -shop"))
	e.expectConsumers("")
	expectDenial(t, e.watch(&donav1.WatchConfigRequest{Service: "web", CallerService: "shop", CallerRegion: "eu"}), "not shared with shop")
	watchCallers(t, e.conn, "web").expect("", false)
	if regions := e.status("web").Shared.AllowedRegions; !slices.Equal(regions, []string{"eu"}) {
		t.Errorf("the regions are %v", regions)
	}
	if kinds := e.kinds("web"); strings.Count(kinds, "shared.set") != 4 {
		t.Errorf("the audit log has %s", kinds)
	}

	var full strings.Builder
	for i := range limits.ConsumersPerService {
		fmt.Fprintf(&full, "+c%d ", i)
	}
	fatal(t, e.changeConsumers(full.String()))
	expectFailure(t, e.changeConsumers("+blog"), codes.InvalidArgument, "the limit is 500")
}

func TestConcurrentChangesOfConsumersLoseNothing(t *testing.T) {
	hosts := twins(t)
	hosts[0].shareWith("web", "leaves")
	var changes sync.WaitGroup
	for i, change := range []string{"+a", "+b", "+c", "+d", "-leaves", "+e", "+f", "+g"} {
		changes.Go(func() {
			if err := hosts[i%2].changeConsumers(change); err != nil {
				t.Error(err)
			}
		})
	}
	changes.Wait()
	got := slices.Sorted(slices.Values(hosts[0].status("web").Shared.Consumers))
	if strings.Join(got, "") != "abcdefg" {
		t.Errorf("the consumers are %v", got)
	}
}

func TestAFileNeverOpensATCPServiceByOmission(t *testing.T) {
	t.Parallel()
	e := newEdge(t, withHeartbeat(time.Hour))
	g := gitops{e, donav1.NewDeclarativeClient(e.conn)}
	release := &donav1.ApplyRequest{Prune: true, ReleaseCallers: true}
	e.register(webEndpoint("a", "v1", &heartbeat{Tcp: true}))
	if text := g.export(); strings.Contains(text, "sharing") {
		t.Errorf("the default is exported:\n%s", text)
	}
	g.expectUnchanged("service: web", release)

	g.apply("service: web\nsharing: {consumers: [blog]}")
	g.expectWarning(g.apply("service: web", release), "no other service may call it")
	e.expectConsumers("")

	g.apply("service: web\nsharing: {consumers: [blog], allowed_regions: [eu]}")
	fatal(t, e.changeConsumers("-blog"))
	closed := g.export()
	g.expectUnchanged(closed, release)
	fatal(t, e.changeConsumers("+shop"))
	g.apply(closed)
	e.expectConsumers("")
}
