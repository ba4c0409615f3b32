package pool_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/pooldigest"
)

func (w *world) expectState(id string, want controlplanev1.ProxyStatus_State) {
	w.t.Helper()
	if got := w.proxy(id); got.State != want {
		w.t.Fatalf("proxy is %s (%s), want %s", got.State, got.LastError, want)
	}
}

func (w *world) update(id string, action controlplanev1.UpdateProxyRequest_Action) {
	w.t.Helper()
	_, err := w.p.UpdateProxy(w.ctx, operator, &controlplanev1.UpdateProxyRequest{ProxyId: id, Action: action})
	w.must(err)
	w.must(w.store.View(w.ctx, func(tx store.ReadTx) error {
		_, problems, err := pool.VerifyUpstream(tx, "dc")
		if len(problems) > 0 {
			w.t.Errorf("after %s: %q", action, problems)
		}
		return err
	}))
}

// sync applies a source's list to the upstream dc and returns the IDs.
func (w *world) sync(grace time.Duration, listed ...pool.Listed) (ids []string) {
	w.t.Helper()
	for i := range listed {
		l := &listed[i]
		l.Protocol, l.Host, l.FromSource = controlplanev1.Proxy_PROTOCOL_HTTP, "198.51.100.1", true
		ids = append(ids, pool.ProxyID("dc", *l))
	}
	_, _, err := w.p.List(w.ctx, "dc", listed, 0, nil)
	w.must(err)
	w.must(w.p.Prune(w.ctx, "dc", listed, grace))
	return ids
}

func (x *worker) expectCapacities(want ...uint32) {
	x.t.Helper()
	x.accept(x.until("with the expected proxies", func(s *controlplanev1.WorkerSnapshot) bool {
		return slices.EqualFunc(s.Proxies, want, func(p *controlplanev1.Proxy, n uint32) bool { return p.Capacity == n })
	}))
}

func TestTrafficDrivesHealth(t *testing.T) {
	onEachStore(t, document+"allocation: {sessionTTL: 1h, snapshotValidity: 1h, maxStaleAge: 1h}", func(t *testing.T, c *clinic) {
		c.checker("one", allLevels...)
		ids := c.list(4)
		c.round("one", always(good))
		x := c.join("w1")
		c.allocate()
		var sequence uint64
		send := func(outcomes ...*controlplanev1.Outcome) {
			sequence++
			_, err := c.p.TakeOutcomes(c.ctx, &controlplanev1.OutcomeBatch{WorkerId: x.id, SessionId: x.session, Sequence: sequence, Outcomes: outcomes})
			c.must(err)
		}
		failure := func(id string, v controlplanev1.Outcome_Verdict) *controlplanev1.Outcome {
			return &controlplanev1.Outcome{ProxyId: id, Stage: controlplanev1.Outcome_STAGE_PROXY_HANDSHAKE, TargetHost: "dead.example",
				ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, Status: 503, Verdict: v, EjectedMs: 10_000}
		}
		passChecks := func(rounds int) {
			for range rounds {
				c.clock.advance(30 * time.Second)
				c.round("one", always(good))
			}
		}
		for _, v := range []controlplanev1.Outcome_Verdict{
			controlplanev1.Outcome_VERDICT_UNSPECIFIED, controlplanev1.Outcome_VERDICT_INCONCLUSIVE, controlplanev1.Outcome_VERDICT_BANNED,
		} {
			send(slices.Repeat([]*controlplanev1.Outcome{failure(ids[0], v), failure(ids[1], v), {ProxyId: ids[3], Success: true, TargetHost: "live.example"}}, 10)...)
			c.wantStates("a dead target with "+v.String(), map[controlplanev1.ProxyStatus_State]int{ownership.Available: 4})
		}

		send(failure(ids[0], controlplanev1.Outcome_VERDICT_EJECTED), failure(ids[1], controlplanev1.Outcome_VERDICT_EJECTED))
		unreachable := failure(ids[2], controlplanev1.Outcome_VERDICT_EJECTED)
		unreachable.Stage = controlplanev1.Outcome_STAGE_DIAL
		send(unreachable)
		c.expectState(ids[2], ownership.Suspect)
		passChecks(5)
		c.expectState(ids[2], ownership.Available)
		c.expectState(ids[0], ownership.Suspect)
		if got := c.proxy(ids[0]).LastError; got != "ejected by w1 after failed requests (status 503)" {
			t.Errorf("error %q", got)
		}
		send(&controlplanev1.Outcome{ProxyId: ids[0], Success: true, Verdict: controlplanev1.Outcome_VERDICT_RESTORED})
		c.expectState(ids[0], ownership.Available)
		c.expectState(ids[1], ownership.Suspect)
		passChecks(6) // no trial request was ever reported
		c.expectState(ids[1], ownership.Available)
	})
}

func TestPrune(t *testing.T) {
	w := newWorld(t)
	imported := w.add("dc", 1)[0]
	ids := w.sync(0, pool.Listed{Port: 1}, pool.Listed{Port: 2})
	w.find(ownership.Available, ids...)
	x := w.join("w1")
	w.allocate()
	x.expectCapacities(64, 64, 64)

	w.sync(time.Minute, pool.Listed{Port: 1})
	w.expectState(ids[1], ownership.Available)
	w.sync(0, pool.Listed{Port: 1})
	w.expectState(ids[1], ownership.Expired)
	w.expectState(imported, ownership.Available)
	x.expectCapacities(64, 64)

	// The worker may still be using it, so it cannot be extracted yet.
	w.sync(0, pool.Listed{Port: 1}, pool.Listed{Port: 2})
	w.find(ownership.Available, ids[1])
	_, err := w.p.Extract(w.ctx, operator, &controlplanev1.ExtractRequest{IdempotencyKey: "k", Upstream: "dc", Count: 1})
	refusedAs(t, "a proxy listed again", err, refusal.Exhausted)
}

func TestDisableEnableRemove(t *testing.T) {
	w := newWorld(t)
	id := w.sync(0, pool.Listed{Port: 1})[0]
	w.find(ownership.Available, id)
	x := w.join("w1")
	w.allocate()
	x.expectCapacities(64)
	w.update(id, controlplanev1.UpdateProxyRequest_ACTION_DISABLE)
	w.update(id, controlplanev1.UpdateProxyRequest_ACTION_DISABLE)
	x.expectCapacities()
	if got := x.report().ReleasedProxyIds; !slices.Equal(got, []string{id}) {
		t.Errorf("released %q", got)
	}

	w.sync(0, pool.Listed{Port: 2})
	w.clock.advance(48 * time.Hour)
	w.must(w.p.Sweep(w.ctx))
	w.sync(0, pool.Listed{Port: 1})
	w.find(ownership.Available, id)
	w.expectState(id, ownership.Disabled)

	w.update(id, controlplanev1.UpdateProxyRequest_ACTION_ENABLE)
	w.expectState(id, ownership.New)
	w.update(id, controlplanev1.UpdateProxyRequest_ACTION_REMOVE)
	w.expectState(id, ownership.Expired)
	var actions []string
	for _, e := range w.chain() {
		if e.Kind == "pool.proxy" {
			actions = append(actions, e.Detail["action"])
		}
	}
	if !slices.Equal(actions, []string{"DISABLE", "ENABLE", "REMOVE"}) {
		t.Errorf("audited %q", actions)
	}
	for id, kind := range map[string]refusal.Kind{id: refusal.Precondition, "unknown": refusal.NotFound, "": refusal.Invalid} {
		_, err := w.p.UpdateProxy(w.ctx, operator, &controlplanev1.UpdateProxyRequest{ProxyId: id, Action: controlplanev1.UpdateProxyRequest_ACTION_ENABLE})
		refusedAs(t, "enabling "+id, err, kind)
	}
}

func TestOneEndpointForTwoWorkers(t *testing.T) {
	w := newWorld(t)
	id := w.add("dc", 1)[0]
	a, b := w.join("a"), w.join("b")
	w.allocate()
	a.lives(15 * time.Second)
	b.report()
	w.allocate()
	if got := w.p.Alarms(); len(got) != 1 || !strings.Contains(got[0], "routing all has no usable proxy on 1 of 2 workers (b)") {
		t.Errorf("alarms %q", got)
	}

	w.publish(strings.Replace(document, "ttl: 1h", "shared: true\n    capacityPerProxy: 9", 1))
	w.allocate()
	a.expectCapacities(5)
	b.expectCapacities(4)
	a.uses[id], b.uses[id] = 2, 1
	a.report()
	b.report()
	if alarms, active := w.p.Alarms(), w.proxy(id).Active; len(alarms) != 0 || active != 3 {
		t.Errorf("alarms %q and %d uses, want none and 3", alarms, active)
	}
	_, err := w.p.Extract(w.ctx, operator, &controlplanev1.ExtractRequest{IdempotencyKey: "k", Upstream: "dc", Count: 1})
	refusedAs(t, "a shared upstream", err, refusal.Precondition)

	b.lives(10 * time.Second) // a has stopped reporting
	w.allocate()
	b.expectCapacities(9)
	w.update(id, controlplanev1.UpdateProxyRequest_ACTION_DISABLE)
	w.allocate()
	b.expectCapacities()
}

func TestListedExpiryAndLabels(t *testing.T) {
	w := newWorld(t)
	expires := w.clock.now().Add(10 * time.Minute)
	ids := w.sync(0, pool.Listed{Port: 1}, pool.Listed{Port: 2, Expires: expires, Labels: &map[string]string{"country": "de"}})
	w.find(ownership.Available, ids...)
	resp, err := w.p.Extract(w.ctx, operator, &controlplanev1.ExtractRequest{
		IdempotencyKey: "k", Upstream: "dc", Count: 2, Labels: map[string]string{"country": "de", "tier": "gold"},
	})
	w.must(err)
	if got := resp.Proxies[0].Proxy; len(resp.Proxies) != 1 || got.Port != 2 || len(got.Labels) != 2 || !got.ExpiresAt.AsTime().Equal(expires) {
		t.Errorf("extracted %v", resp)
	}
}

func TestBansReachOnlyWorkersThatAcceptThem(t *testing.T) {
	w := newWorld(t)
	x := w.join("w1")
	w.publish(document + "    ban: {statuses: [429], duration: 1m}\n")
	x.watch()
	if plain := x.next(); plain.Routings[0].BanStatuses != nil || !bytes.Equal(plain.Checksum, x.held.Checksum) {
		t.Errorf("a worker without accept_bans received %v", plain)
	}
	x.stream = x.open(w.p, &controlplanev1.WatchSnapshotsRequest{WorkerId: x.id, SessionId: x.session, AcceptBans: true})
	s := x.next()
	if r, sum := s.Routings[0], pooldigest.OfSnapshot(s); !slices.Equal(r.BanStatuses, []uint32{429}) || r.BanDuration.AsDuration() != time.Minute || !bytes.Equal(sum[:], s.Checksum) {
		t.Errorf("a worker with accept_bans received %v", s)
	}
}
