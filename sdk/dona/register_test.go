package dona_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/donatest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

var own = dona.OwnEndpoint{Service: "checkout", ID: "a", Address: "10.0.0.1:80", Variant: "v1", Region: "eu", Zone: "eu-1",
	Labels: map[string]string{"commit": "abc"}, Capacity: 50}

func register(t *testing.T, c *dona.Client, e dona.OwnEndpoint) *dona.Registration {
	t.Helper()
	r, err := c.Register(t.Context(), e)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func accepted(t *testing.T, r *dona.Registration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := r.Wait(ctx); err != nil {
		t.Fatal(err)
	}
}

func (h *fakeHost) last(id string) *donav1.EndpointHeartbeat {
	return look(h, func() *donav1.EndpointHeartbeat {
		if b := h.beats[id]; len(b) > 0 {
			return b[len(b)-1]
		}
		return &donav1.EndpointHeartbeat{}
	})
}

func TestRegistration(t *testing.T) {
	h := startHost(t)
	r := register(t, dial(t, h.address), own)
	accepted(t, r)
	if r.LeaseID() != "lease-1" || r.Problem() != nil {
		t.Errorf("lease %q, problem %v", r.LeaseID(), r.Problem())
	}
	// The host accepts before it notes what it was sent.
	donatest.Until(t, "the first message is noted", func() bool { return look(h, func() bool { return len(h.beats["a"]) > 0 }) })
	first := look(h, func() *donav1.EndpointHeartbeat { return h.beats["a"][0] })
	if first.Service != "checkout" || first.Address != own.Address || first.Variant != "v1" || first.Region != "eu" || first.Zone != "eu-1" ||
		first.Capacity != 50 || first.Labels["commit"] != "abc" || first.Sequence != 1 {
		t.Errorf("registered %v", first)
	}
	r.SetLoad(0.75, 12)
	donatest.Until(t, "a beat carries the load", func() bool { b := h.last("a"); return b.Utilization == 0.75 && b.InFlight == 12 })
	r.Drain()
	donatest.Until(t, "a beat says draining", func() bool { return h.last("a").Draining })
	donatest.Until(t, "beats go on and count up", func() bool {
		return look(h, func() bool {
			for i, b := range h.beats["a"] {
				if b.Sequence != uint64(i+1) {
					t.Fatalf("beat %d has sequence %d", i, b.Sequence)
				}
			}
			return len(h.beats["a"]) > 6
		})
	})
	if err := r.Close(t.Context()); err != nil {
		t.Errorf("Close: %v", err)
	}
	if err := r.Close(t.Context()); err != nil {
		t.Errorf("second Close: %v", err)
	}
}

func TestRegistrationComesBack(t *testing.T) {
	h := startHost(t)
	c := dial(t, h.address)
	r := register(t, c, own)
	accepted(t, r)
	r.Drain()
	donatest.Until(t, "it drains", func() bool { return h.last("a").Draining })
	n := look(h, func() int { return len(h.beats["a"]) })
	h.cutStreams()
	donatest.Until(t, "it registers again, draining still", func() bool {
		return look(h, func() bool {
			for _, b := range h.beats["a"][n:] {
				if b.Sequence == 1 {
					return b.Draining
				}
			}
			return false
		})
	})
	donatest.Until(t, "the problem is over", func() bool { return r.Problem() == nil })
	if err := c.Close(); err != nil {
		t.Errorf("Close of the client: %v", err)
	}
	if _, err := c.Register(t.Context(), own); err == nil {
		t.Error("a closed client registers")
	}
}

func TestRegistrationThatIsRefused(t *testing.T) {
	h := startHost(t)
	h.refuse = status.Error(codes.InvalidArgument, "labels: too many")
	r := register(t, dial(t, h.address), own)
	if err := r.Wait(t.Context()); err == nil || !strings.Contains(err.Error(), "labels: too many") {
		t.Errorf("got %v", err)
	}
}

func TestRegistrationWaitsForAHost(t *testing.T) {
	h := startHost(t)
	h.stop()
	r := register(t, dial(t, h.address), own)
	donatest.Until(t, "the reason is known", func() bool { return r.Problem() != nil })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := r.Wait(ctx); err == nil || !strings.Contains(err.Error(), h.address) {
		t.Errorf("got %v, want the host named", err)
	}
	startHostAt(t, h.address)
	accepted(t, r)
}

func TestRegistrationOnTheOtherHost(t *testing.T) {
	one, two := startHost(t), startHost(t)
	r := register(t, dial(t, one.address+","+two.address), own)
	accepted(t, r)
	one.stop()
	donatest.Until(t, "the other host has it", func() bool { return two.last("a").EndpointId == "a" })
}

func TestEndpointsThatAreDescribedWrongly(t *testing.T) {
	c := dial(t, "127.0.0.1:1")
	for want, change := range map[string]func(*dona.OwnEndpoint){
		"service":     func(e *dona.OwnEndpoint) { e.Service = "Check Out" },
		"endpoint id": func(e *dona.OwnEndpoint) { e.ID = "" },
		"variant":     func(e *dona.OwnEndpoint) { e.Variant = "v 1" },
		"region":      func(e *dona.OwnEndpoint) { e.Region = "-eu" },
		"zone":        func(e *dona.OwnEndpoint) { e.Zone = "a:b" },
		"address":     func(e *dona.OwnEndpoint) { e.Address = "10.0.0.1" },
	} {
		e := own
		change(&e)
		if _, err := c.Register(t.Context(), e); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v", want, err)
		}
	}
}

func TestFailureAndRecoveryAreBothReported(t *testing.T) {
	h := startHost(t)
	h.heartbeat = time.Hour
	r := register(t, dial(t, h.address), own)
	accepted(t, r)
	r.SetFailed(true)
	r.SetFailed(false)
	donatest.Until(t, "the recovery is reported", func() bool { return h.last("a").Sequence >= 3 })
	beats := look(h, func() []*donav1.EndpointHeartbeat { return h.beats["a"] })
	for i, b := range beats {
		if want := i == 1; b.Failed != want || b.Draining != want {
			t.Errorf("heartbeat %d is %v, want failed and draining to be %v", i, b, want)
		}
	}
}

func TestHeartbeatsCarryTheCauseOfAFailure(t *testing.T) {
	h := startHost(t)
	h.heartbeat = time.Hour
	c, e := dial(t, h.address), own
	for _, e.Release = range []string{"7", "other/7", e.Service + "/", e.Service + "/07"} {
		if _, err := c.Register(t.Context(), e); err == nil {
			t.Errorf("accepted release %q", e.Release)
		}
	}
	e.Release, e.AutoRollout, e.Failure = e.Service+"/7", true, "refused"
	r := register(t, c, e)
	accepted(t, r)
	for i, step := range []struct {
		failed        bool
		failure, want string
	}{
		{false, "refused", "refused"},
		{false, "status\n404", "status 404"},
		{false, "", ""},
		{true, "x" + strings.Repeat("é", 200), "x" + strings.Repeat("é", 127)},
		{true, "exit status 3", "exit status 3"},
		{false, "", ""},
	} {
		r.SetHealth(step.failed, step.failure)
		donatest.Until(t, "the next heartbeat", func() bool { return h.last("a").Sequence == uint64(i+1) })
		if b := h.last("a"); b.Failed != step.failed || b.Failure != step.want || b.Draining != (step.want != "") || b.ReleaseId != e.Release || !b.AutoRollout {
			t.Errorf("step %d: the heartbeat is %v", i, b)
		}
	}
}

func TestCloseSendsAPendingFailure(t *testing.T) {
	h := startHost(t)
	instances := map[uint64]bool{0: true}
	for i := range 20 {
		c := dial(t, h.address)
		r := register(t, c, own)
		if i%2 == 0 {
			accepted(t, r)
		}
		r.SetFailed(true)
		if err := r.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		b := h.last("a")
		if !b.Failed || !b.Draining || instances[b.InstanceId] {
			t.Fatalf("last heartbeat is %v, want a failure of a new instance", b)
		}
		instances[b.InstanceId] = true
	}
}

func TestCloseWhileDisconnectedReleasesTheLease(t *testing.T) {
	h := startHost(t)
	c := dial(t, h.address, dona.WithRandom(func() float64 { return 0.99 }))
	r := register(t, c, own)
	donatest.Until(t, "it is registered", func() bool { return h.last("a").Sequence > 1 })
	instance := h.last("a").InstanceId
	h.cutStreams()
	donatest.Until(t, "it is disconnected", func() bool { return r.Problem() != nil })
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if b := h.last("a"); !b.Draining || b.Failed || b.InstanceId != instance {
		t.Errorf("last heartbeat is %v, want instance %d draining", b, instance)
	}
}

func TestCloseDuringAHostCrashReleasesTheLease(t *testing.T) {
	h := startHost(t)
	r := register(t, dial(t, h.address), own)
	donatest.Until(t, "it is registered", func() bool { return h.last("a").Sequence > 1 })
	h.losesLeave.Store(true)
	if err := r.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if b := h.last("a"); !b.Draining || b.Sequence != 1 {
		t.Errorf("last heartbeat is %v, want the first of a new stream, draining", b)
	}
}
