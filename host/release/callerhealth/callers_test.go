package callerhealth

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// twoHosts runs two trackers on one store, in virtual time.
func twoHosts(t *testing.T, test func(t *testing.T, a, b *Tracker)) {
	untried := []*statev1.EndpointState{{Endpoint: &donav1.Endpoint{Id: "untried"}}}
	twoHostsServing(t, func() []*statev1.EndpointState { return untried }, test)
}

func twoHostsServing(t *testing.T, serving func() []*statev1.EndpointState, test func(t *testing.T, a, b *Tracker)) {
	synctest.Test(t, func(t *testing.T) {
		st := embedded.OpenMemory(embedded.Options{})
		services := Services{
			Exists:  func(store.ReadTx, string) (bool, error) { return true, nil },
			Serving: func(store.ReadTx, string) ([]*statev1.EndpointState, error) { return serving(), nil },
		}
		a, b := NewTracker(st, "a", services), NewTracker(st, "b", services)
		var running sync.WaitGroup
		running.Go(func() { _ = a.Run(t.Context()) })
		running.Go(func() { _ = b.Run(t.Context()) })
		t.Cleanup(func() {
			running.Wait()
			_ = st.Close()
		})
		test(t, a, b)
	})
}

func calls(succeeded, failed uint32) Report {
	r := Report{Service: "web", ID: "proxy"}
	for i := range succeeded + failed {
		r.Calls = append(r.Calls, &donav1.CallOutcome{Variant: "v2", EndpointId: "e", Code: "500", Success: i < succeeded, ConfigVersion: 1})
	}
	return r
}

func TestOutageAlarm(t *testing.T) {
	ignored := calls(0, 5)
	ignored.Ignored = true
	for name, c := range map[string]struct {
		toA, toB Report
		every    time.Duration
		want     string
	}{
		"no endpoint":              {Report{Service: "web", Unroutable: 8}, calls(0, 0), time.Second, "callers get no endpoint"},
		"only failures":            {calls(1, 20), calls(0, 0), time.Second, "callers' requests fail"},
		"a quiet site":             {calls(0, 1), calls(0, 0), time.Minute, "callers' requests fail"},
		"half fail":                {calls(5, 5), calls(0, 0), time.Second, ""},
		"one host's callers":       {calls(0, 5), calls(50, 0), time.Second, ""},
		"a caller that is ignored": {ignored, calls(0, 0), time.Second, ""},
		"a burst":                  {calls(0, 5), calls(0, 0), 200 * time.Millisecond, ""},
	} {
		t.Run(name, func(t *testing.T) {
			twoHosts(t, func(t *testing.T, a, b *Tracker) {
				for range 20 {
					a.Observe(c.toA)
					b.Observe(c.toB)
					time.Sleep(c.every)
				}
				if got := strings.Join(alarm.Texts(b.Alarms()), "; "); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
					t.Errorf("got the alarms %v, want %v", got, c.want)
				}
				time.Sleep(2 * flushInterval)
				b.Observe(calls(1, 0))
				time.Sleep(3 * flushInterval)
				if got := a.Alarms(); len(got) > 0 {
					t.Errorf("got %v after the recovery", got)
				}
			})
		})
	}
}

func TestRequestsWithoutAnEndpointAreCountedOutsideAnOutage(t *testing.T) {
	twoHosts(t, func(t *testing.T, a, b *Tracker) {
		for range 10 {
			r := calls(9, 0)
			r.Unroutable = 3
			a.Observe(r)
			b.Observe(r)
			time.Sleep(time.Second)
		}
		time.Sleep(2 * flushInterval)
		h := explain(t, a, released{}, "")
		if h.Outage != nil || h.Unroutable != 60 || !strings.HasSuffix(h.Summary, "; callers had no endpoint for 60 more") {
			t.Errorf("got %v", h)
		}
		time.Sleep(unroutableTTL)
		if h := explain(t, a, released{}, ""); h.Unroutable != 0 {
			t.Errorf("a minute later, got %v", h)
		}
	})
}

func TestLogIsBoundedAndExpires(t *testing.T) {
	twoHosts(t, func(t *testing.T, a, _ *Tracker) {
		for i := range 1000 {
			r := calls(0, 1)
			r.ID, r.Calls[0].EndpointId = fmt.Sprint(i), fmt.Sprint(i)
			a.Observe(r)
			time.Sleep(20 * time.Millisecond)
		}
		for _, want := range []int{maxListed, 0} {
			h := explain(t, a, released{}, "")
			if len(h.Callers) != want || len(h.Errors) != want || len(a.Alarms()) != min(want, 1) {
				t.Errorf("got %d callers, %d errors and the alarms %v, want %d", len(h.Callers), len(h.Errors), a.Alarms(), want)
			}
			time.Sleep(callerTTL + time.Minute)
		}
	})
}

// released is a service in which v2 has replaced v1. It lists v2's instances.
type released []*statev1.EndpointState

func (released) Weights(store.ReadTx, string) (*statev1.Weights, uint64, error) {
	return &statev1.Weights{Weights: []*donav1.VariantWeight{{Variant: "v2", Weight: 100}}}, 2, nil
}

func (released) VariantHistory(store.ReadTx, string) (*statev1.VariantHistory, error) {
	return &statev1.VariantHistory{Variants: []*statev1.VariantRecord{{Variant: "v1", Outcome: donav1.VariantStatus_OUTCOME_PROMOTED}}}, nil
}

func (r released) Instances(store.ReadTx, string, string) ([]*statev1.EndpointState, error) {
	return r, nil
}

func explain(t *testing.T, tracker *Tracker, plane Plane, config string) (h *donav1.ServiceHealth) {
	t.Helper()
	status := new(donav1.StatusReply)
	err := prototext.Unmarshal([]byte(`policy{reporters:"egde"} config{service:"web" `+config+`}`), status)
	if err := cmp.Or(err, tracker.store.View(t.Context(), func(tx store.ReadTx) (err error) {
		h, err = Explain(tx, plane, status)
		return err
	})); err != nil {
		t.Fatal(err)
	}
	return h
}

func TestCauses(t *testing.T) {
	const v1, v2 = `endpoints{variant:"v1" lb_weight:1} `, `endpoints{variant:"v2" lb_weight:1} `
	unroutable, unreachable := Report{Service: "web", Unroutable: 9}, calls(0, 5)
	unreachable.Calls[4].Code = "unreachable"
	endpoint := &donav1.Endpoint{Address: "10.0.0.1:80"}
	for _, c := range []struct {
		report       Report
		instances    released
		config, want string
	}{
		{unroutable, nil, v1, "v2 has no running instance; start one; to return to v1, run dona rollout rollback web --to v1"},
		{unroutable, nil, v1 + `quarantined_variants:"v1"`, "v1 is running but quarantined"},
		{unroutable, released{{Endpoint: endpoint, Failure: "status 503"}}, "", "no healthy instance (10.0.0.1:80: status 503)"},
		{unroutable, released{{Endpoint: endpoint}}, v2 + `residency{allowed_regions:"eu"}`, "residency policy"},
		{unreachable, nil, `last_resort{endpoints{endpoint{variant:"v2"} cause:CAUSE_SILENT}}`, "lost contact"},
		{unroutable, nil, v2, "limits on open files"},
		{unroutable, nil, v2 + `boundaries{by_region{key:"eu-west" value:"eu"}}`, "boundary eu has no available instance"},
		{unreachable, nil, v2, "callers cannot connect to v2"},
		{Report{Service: "web", Abandoned: []*donav1.CallOutcome{{Variant: "v2", LatencyUs: 5e6, Count: 9}}}, nil, v2, "last error: no response"},
		{calls(0, 5), nil, v1 + v2, "v2 fails requests (last error: 500); check its logs and dependencies; to return to v1"},
		{Report{Service: "web", ID: "p", Caller: "edge", Ignored: true}, nil, v2, "the reports of edge are ignored, because the policy's reporters are egde"},
	} {
		twoHosts(t, func(t *testing.T, a, b *Tracker) {
			a.Observe(c.report)
			time.Sleep(2 * flushInterval)
			if h := explain(t, b, c.instances, c.config); len(h.Causes) != 1 || !strings.Contains(h.Causes[0], c.want) || h.Failing == c.report.Ignored {
				t.Errorf("got %v, want the cause %q", h, c.want)
			}
		})
	}
}

func TestCallerThatMissedARelease(t *testing.T) {
	twoHosts(t, func(t *testing.T, a, b *Tracker) {
		a.Observe(calls(1, 0))
		time.Sleep(time.Minute)
		if causes := explain(t, b, released{}, "").Causes; !strings.Contains(fmt.Sprint(causes), "no caller has confirmed") {
			t.Errorf("got the causes %q", causes)
		}
		a.Observe(Report{Service: "web", ID: "idle", Applied: []*donav1.AppliedConfig{{Version: 2}}})
		time.Sleep(time.Minute)
		if all := explain(t, b, released{}, "").Callers; len(all) != 2 || all[0].Outdated || !all[1].Outdated || all[1].HostId != "a" {
			t.Errorf("got %v, want only proxy to be outdated", all)
		}
	})
}

func TestDelayedCallersAreNoOutage(t *testing.T) {
	for _, sameHost := range []bool{true, false} {
		twoHosts(t, func(t *testing.T, a, b *Tracker) {
			if sameHost {
				b = a
			}
			healthy := calls(300, 0)
			healthy.ID, healthy.Delay = "healthy", 15*time.Second
			for second := range 46 {
				if second%15 == 0 {
					b.Observe(healthy)
				}
				a.Observe(calls(0, 5))
				time.Sleep(time.Second)
				if got := a.Alarms(); len(got) > 0 {
					t.Fatalf("got %v after %d s with one broken caller", got, second)
				}
			}
			healthy.Calls = calls(0, 20).Calls
			for range 14 {
				b.Observe(healthy)
				time.Sleep(time.Second)
			}
			if len(b.Alarms()) == 0 {
				t.Error("no alarm after 14 s of failures at the delayed caller")
			}
		})
	}
}
