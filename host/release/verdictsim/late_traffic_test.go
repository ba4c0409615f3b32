package verdictsim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// runSamplers records the traffic as two hosts do.
func (s *simulation) runSamplers() {
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	for range 2 {
		running.Go(func() { _ = s.rollouts.RunSampler(s.t.Context()) })
		time.Sleep(time.Second)
	}
}

func failuresOf(traffic *donav1.ComparedTraffic) uint64 {
	for _, symptom := range traffic.GetCanary().GetSymptoms() {
		if symptom.Symptom == "failure" {
			return symptom.Requests
		}
	}
	return 0
}

func (s *simulation) storedTraffic(id string) (record []byte) {
	must(s.t, s.store.View(s.t.Context(), func(tx store.ReadTx) error {
		item, err := tx.Get(callcounts.PromotedKey(web, id))
		record = slices.Clone(item.Value)
		return err
	}))
	return record
}

func TestTrafficIsRecordedUntilTheOldVersionStops(t *testing.T) {
	teamSite(t, withStandby, func(t *testing.T, s *simulation) {
		s.runSamplers()
		s.awaitPromotion(canary)
		time.Sleep(time.Minute)
		before := s.detail()
		var served, failed atomic.Uint64
		s.release.respond = func(x *exchange) {
			fails := x.path == savePath && x.dice < 0.5
			x.failIf(fails)
			if x.variant == canary {
				served.Add(1)
			}
			if fails {
				failed.Add(1)
			}
		}
		s.sendTraffic(20*time.Minute, always)
		time.Sleep(time.Minute)
		d := s.detail()
		after := d.TrafficAfterPromotion
		requests := after.GetAll().GetCanary().GetRequests() - before.TrafficAfterPromotion.GetAll().GetCanary().GetRequests()
		if !after.Continues || requests != served.Load() || failuresOf(after.All) != failed.Load() {
			t.Errorf("v2 failed %d of %d requests; got %v", failed.Load(), served.Load(), after.All)
		}
		if worst := after.Routes[0]; worst.Route != "POST /api/posts/*" || failuresOf(worst) != failed.Load() {
			t.Errorf("v2 failed %d saves; got %v", failed.Load(), after.Routes)
		}
		if !proto.Equal(d.Comparison, before.Comparison) || len(d.Points) != len(before.Points) {
			t.Error("the evidence of the steps has changed")
		}

		stored := s.storedTraffic(d.Status.Id)
		time.Sleep(10 * time.Minute)
		if !slices.Equal(stored, s.storedTraffic(d.Status.Id)) {
			t.Error("an idle service was written")
		}
		s.release.respond = nil
		s.sendTraffic(3*time.Hour, func() bool { return !s.standbyStops() })
		time.Sleep(5 * time.Second)
		ended := s.detail().TrafficAfterPromotion
		s.sendTraffic(5*time.Minute, always)
		if ended.Continues || !proto.Equal(ended, s.detail().TrafficAfterPromotion) || failuresOf(ended.Routes[0]) != failed.Load() {
			t.Errorf("after v1 has stopped, got %v", ended.Routes)
		}
		var seconds int64
		for _, p := range ended.Points {
			seconds += int64(p.Canary.WindowSeconds)
		}
		if len(ended.Points) > 120 || seconds != ended.UntilUnixMs/1000-ended.PromotedUnixMs/1000 {
			t.Errorf("%d points cover %d s", len(ended.Points), seconds)
		}
	})
}

func TestRollbackFromABakeKeepsItsTraffic(t *testing.T) {
	for _, laterRollout := range []bool{false, true} {
		t.Run(fmt.Sprint("later rollout: ", laterRollout), func(t *testing.T) {
			teamSite(t, withBake, func(t *testing.T, s *simulation) {
				s.runSamplers()
				s.awaitPromotion(canary)
				if laterRollout {
					s.setHealthy("v3", true)
					time.Sleep(5 * time.Second)
					_, err := s.rollouts.Control(t.Context(), "test", &donav1.ControlRolloutRequest{Service: web, Action: donav1.ControlRolloutRequest_ACTION_ABORT})
					must(t, err)
				}
				s.breakSaves(canary)
				s.awaitSummary(20*time.Minute, "failed: v2 was rolled back")
				s.sendTraffic(5*time.Minute, always)
				after := s.detail().TrafficAfterPromotion
				if len(after.GetRoutes()) == 0 || !strings.HasPrefix(after.Routes[0].Route, "POST /api/posts") || after.Routes[0].Stable.Requests == 0 {
					t.Fatalf("got the routes %v", after.GetRoutes())
				}
				// Without the recovery, the last reports may be missing.
				if missing := s.serverErrors - int(failuresOf(after.All)); after.Continues || missing != 0 && !laterRollout {
					t.Errorf("visitors got %d errors; got %v", s.serverErrors, after.All)
				}
			})
		})
	}
}
