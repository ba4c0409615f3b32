package callerhealth

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func instance(id string, registered time.Time) *statev1.EndpointState {
	return &statev1.EndpointState{Endpoint: &donav1.Endpoint{Id: id}, RegisteredMs: registered.UnixMilli()}
}

func TestAlarmStaysUntilSomethingCanServe(t *testing.T) {
	longAgo := time.Unix(1, 0)
	for name, c := range map[string]struct {
		report  Report
		during  released
		recover func(*Tracker) released
	}{
		"an instance starts":           {Report{Service: "web", Unroutable: 3}, nil, func(*Tracker) released { return released{instance("e", time.Now())} }},
		"the instance is healthy":      {calls(0, 3), nil, func(*Tracker) released { return released{instance("e", longAgo)} }},
		"the instance is replaced":     {calls(0, 3), released{instance("e", longAgo)}, func(*Tracker) released { return released{instance("f", time.Now())} }},
		"the instance registers again": {calls(0, 3), released{instance("e", longAgo)}, func(*Tracker) released { return released{instance("e", time.Now())} }},
		"a request succeeds": {calls(0, 3), released{instance("e", longAgo)}, func(tracker *Tracker) released {
			tracker.Observe(calls(1, 0))
			return released{instance("e", longAgo)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var serving atomic.Pointer[released]
			serving.Store(&c.during)
			twoHostsServing(t, func() []*statev1.EndpointState { return *serving.Load() }, func(t *testing.T, a, b *Tracker) {
				for range 15 {
					a.Observe(c.report)
					time.Sleep(time.Second)
				}
				time.Sleep(2 * time.Hour)
				if h := explain(t, b, released{}, ""); len(a.Alarms()) != 1 || len(b.Alarms()) != 1 || !h.Failing {
					t.Fatalf("after the callers gave up, got the alarms %v and %v, and %v", a.Alarms(), b.Alarms(), h)
				}
				serving.Store(new(c.recover(a)))
				time.Sleep(reviewInterval + 2*flushInterval)
				if h := explain(t, b, released{}, ""); len(a.Alarms())+len(b.Alarms()) > 0 || h.Failing {
					t.Errorf("after the recovery, got the alarms %v and %v, and %v", a.Alarms(), b.Alarms(), h)
				}
			})
		})
	}
}

// The store may contain an expired outage.
func TestStoredOutageWithoutAlarmExpires(t *testing.T) {
	twoHostsServing(t, func() []*statev1.EndpointState { return nil }, func(t *testing.T, a, _ *Tracker) {
		last := time.Now().Add(-time.Hour).Unix()
		log := &statev1.CallerLog{Outage: &donav1.Outage{SinceUnix: last - 60, LastUnix: last, Requests: 9, Failed: 9}}
		if err := a.store.Update(t.Context(), store.Soft, func(tx store.Tx) error { return save(tx, "web", log) }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if h := explain(t, a, released{}, ""); len(a.Alarms()) > 0 || h.Failing {
			t.Errorf("got the alarms %v and %v", a.Alarms(), h)
		}
	})
}

func TestBufferedSuccessesEndNoOutage(t *testing.T) {
	twoHosts(t, func(t *testing.T, a, _ *Tracker) {
		for range 15 {
			a.Observe(calls(0, 3))
			time.Sleep(time.Second)
		}
		old := calls(100, 0)
		old.Arrival = time.Now()
		for _, call := range old.Calls {
			call.UnixMs = old.Arrival.Add(-3 * time.Minute).UnixMilli()
		}
		a.Observe(old)
		time.Sleep(3 * flushInterval)
		if len(a.Alarms()) == 0 {
			t.Error("successes of three minutes ago ended the alarm")
		}
	})
}

func TestServingEndpoints(t *testing.T) {
	const a, b = `endpoints{id:"a" variant:"v2" region:"eu" lb_weight:1} `, `endpoints{id:"b" variant:"v2" region:"us" lb_weight:1} `
	for text, want := range map[string]string{
		a + b: "ab",
		a + b + `residency{allowed_regions:"eu"}`:    "a",
		a + `quarantined_variants:"v2"`:              "",
		`endpoints{id:"a" variant:"v2"}`:             "",
		`endpoints{id:"a" variant:"v1" lb_weight:1}`: "",
	} {
		config := new(donav1.ConfigSnapshot)
		if err := prototext.Unmarshal([]byte(text), config); err != nil {
			t.Fatal(err)
		}
		serving, err := ServingEndpoints(nil, released{instance("a", time.Now()), instance("b", time.Now())}, config)
		var got strings.Builder
		for _, e := range serving {
			got.WriteString(e.Endpoint.Id)
		}
		if err != nil || got.String() != want {
			t.Errorf("%s: got %q, %v, want %q", text, &got, err, want)
		}
	}
}
