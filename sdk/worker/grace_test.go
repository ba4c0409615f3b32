package worker_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

func TestOutageGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grace = 10 * time.Minute
		mixed, owned := routing("mixed", "shared", "owned"), routing("owned", "owned")
		mixed.Match = &controlplanev1.RoutingMatch{Clients: []string{"mixed"}}
		mixed.OnUnavailable = controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT
		d := deploy(t, hostA)
		d.give([]*controlplanev1.Routing{mixed, owned}, append(proxies("owned", 2), proxies("shared", 2)...))
		d.with(func() {
			d.grace = &controlplanev1.OutageGrace{Duration: durationpb.New(grace), SharedUpstreams: []string{"shared"}}
		})
		w := d.start(t, func(config *worker.Config) { config.Target = hostA })
		after(t, time.Second, "it serves", func() bool { return w.State() == worker.Serving })
		request := &worker.Request{Client: "mixed"}
		before, _ := w.Route(request)
		ownedBefore, _ := w.Route(&worker.Request{})
		d.down(hostA)
		after(t, 2*maxStale, "the grace period begins", w.InGrace)

		time.Sleep(grace - time.Second)
		during, ok := w.Route(request)
		if !ok || during.OnUnavailable != controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL || w.State() != worker.Ended {
			t.Fatalf("in state %v, the routing is %+v", w.State(), during)
		}
		for _, r := range []*worker.Routing{before, during, before, during} {
			l, err := w.Pick(r, 0, nil)
			if err != nil || l.Proxy.Upstream != "shared" {
				t.Fatalf("picked %+v, %v", l.Proxy, err)
			}
			l.Release()
		}
		if _, err := w.PickProxy(before, proxies("owned", 1)[0].ProxyId); !errors.Is(err, worker.ErrNoProxy) {
			t.Errorf("a sticky session on an exclusive proxy: %v", err)
		}
		_, ok = w.Route(&worker.Request{})
		if _, err := w.Pick(ownedBefore, 0, nil); ok || !errors.Is(err, worker.ErrNoView) {
			t.Errorf("a routing without shared proxies: routed %v, %v", ok, err)
		}

		time.Sleep(time.Second)
		_, ok = w.Route(request)
		if _, err := w.Pick(during, 0, nil); ok || w.InGrace() || !errors.Is(err, worker.ErrNoView) {
			t.Errorf("after the grace period: routed %v, %v", ok, err)
		}

		d.up(hostA)
		after(t, time.Minute, "it serves again", func() bool { return w.State() == worker.Serving })
	})
}
