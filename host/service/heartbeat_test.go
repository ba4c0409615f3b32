package service_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	fleetSize = 270 // enough for the host to batch heartbeats
	interval  = 5 * time.Second
)

// countingPlane counts the heartbeats that are checked against the store.
type countingPlane struct {
	*service.Plane
	checked atomic.Int64
}

func (p *countingPlane) BeatSteady(tx store.Tx, l *statev1.Lease, payload proto.Message) (bool, error) {
	p.checked.Add(1)
	return p.Plane.BeatSteady(tx, l, payload)
}

// busyHost serves fleetSize endpoints. other is a second host on the same store.
type busyHost struct {
	*world
	counted     *countingPlane
	main, other *session.Registry
	streams     [fleetSize]*session.Stream
}

func newBusyHost(t *testing.T, skipSteady bool) *busyHost {
	t.Helper()
	h := &busyHost{world: newWorld(t)}
	h.counted = &countingPlane{Plane: h.plane}
	var plane session.Plane = h.counted
	if !skipSteady {
		plane = struct{ session.Plane }{plane}
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	start := func(host string) *session.Registry {
		r, err := session.New(session.Options{Store: h.store, Plane: plane, PlaneName: "service", Host: host, Shared: true, Heartbeat: interval})
		must(t, err)
		must(t, r.Start(t.Context()))
		running.Go(func() { _ = r.Run(t.Context()) })
		return r
	}
	h.main, h.other = start("a"), start("b")
	for i := range h.streams {
		h.streams[i] = h.join(h.main, i)
	}
	return h
}

func (h *busyHost) join(r *session.Registry, i int) *session.Stream {
	h.tb.Helper()
	id := fmt.Sprint(i)
	s, err := r.Register(context.Background(), session.Registration{Scope: "web", ID: id, Payload: beat(id, "v1", "eu")})
	if err != nil {
		h.tb.Fatal(err)
	}
	return s
}

// send ignores the result: a rejected heartbeat also ends its stream.
func (h *busyHost) send(i int, b *donav1.EndpointHeartbeat) {
	report := session.Report{Sequence: b.Sequence, Utilization: b.Utilization, InFlight: b.InFlight, Capacity: b.Capacity}
	_ = h.streams[i].Submit(context.Background(), report, b)
}

// describe returns what clients, other hosts and the endpoint itself can observe.
func (h *busyHost) describe(i int) string {
	var e statev1.EndpointState
	var l statev1.Lease
	h.view(func(tx store.ReadTx) error {
		_, err1 := store.Load(tx, fmt.Sprint("svc/web/ep/", i), &e)
		_, err2 := store.Load(tx, fmt.Sprint("lease/service/web/", i), &l)
		return errors.Join(err1, err2)
	})
	return fmt.Sprintf("listed %t, weight %d, draining %t, failed %t, capacity %d, stored deadline %d, stream error %v",
		e.Endpoint != nil, e.Endpoint.GetLbWeight(), e.Draining, e.Failed, e.Capacity, l.DeadlineMs, h.streams[i].Err())
}

// Skipping steady heartbeats must not be observable, whatever happens to an endpoint.
func TestSteadyHeartbeatsMatchCheckedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds = 50
		skipping, checking := newBusyHost(t, true), newBusyHost(t, false)
		both := func(do func(h *busyHost)) { do(skipping); do(checking) }
		random := rand.New(rand.NewPCG(1, 2))
		var beats [fleetSize]donav1.EndpointHeartbeat
		var silent [fleetSize]int // rounds left
		time.Sleep(interval + interval/7)
		for round := range rounds {
			for i := range beats {
				b := &beats[i]
				b.Sequence++
				switch random.IntN(300) {
				case 0, 1, 2:
					calls := service.Calls{Requests: 100, Errors: 40 * random.Uint32N(3)}
					both(func(h *busyHost) {
						h.update(func(tx store.Tx) error { return h.plane.CountCalls(tx, "web", fmt.Sprint(i), calls) })
					})
				case 3:
					b.Draining = !b.Draining
				case 4:
					b.Failed = !b.Failed
				case 5:
					b.Utilization = 0.4 * float64(random.IntN(3))
				case 6:
					b.InFlight, b.Capacity = 30*random.Uint32N(3), 100*random.Uint32N(2)
				case 7:
					silent[i] = 1 + random.IntN(4)
				case 8:
					b.Sequence -= min(b.Sequence-1, 4) // replayed for some rounds
				case 9:
					both(func(h *busyHost) { h.join(h.other, i) })
				}
				if silent[i]--; silent[i] < 0 {
					both(func(h *busyHost) { h.send(i, proto.CloneOf(b)) })
				}
			}
			time.Sleep(interval - time.Second)
			for i := range beats {
				if got, want := skipping.describe(i), checking.describe(i); got != want {
					t.Fatalf("round %d, endpoint %d:\n got %s\nwant %s", round, i, got, want)
				}
				if skipping.streams[i].Err() != nil {
					both(func(h *busyHost) { h.streams[i] = h.join(h.main, i) })
				}
			}
			time.Sleep(time.Second)
		}
		if checked := skipping.counted.checked.Load(); checked > rounds*fleetSize*6/10 {
			t.Errorf("%d of about %d heartbeats were checked against the store", checked, rounds*fleetSize)
		}
		for i := range beats {
			got, err := skipping.streams[i].End(t.Context(), session.Goodbye)
			must(t, err)
			want, err := checking.streams[i].End(t.Context(), session.Goodbye)
			must(t, err)
			if got != want {
				t.Errorf("endpoint %d: %d heartbeats counted, want %d", i, got, want)
			}
		}
	})
}
