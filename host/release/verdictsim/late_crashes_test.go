package verdictsim

import (
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// crashOnce fails a variant's endpoint, which restarts after three seconds.
func (s *simulation) crashOnce(variant string) {
	s.setHealthy(variant, false)
	s.sendTraffic(3*time.Second, always)
	s.setHealthy(variant, true)
	s.sendTraffic(30*time.Second, always)
}

func TestRepeatedCrashesAfterThePromotionAreOneWarning(t *testing.T) {
	for name, settings := range map[string]func(*donav1.StartRolloutRequest){"standby": withStandby, "bake": withBake} {
		t.Run(name, func(t *testing.T) {
			teamSite(t, settings, func(t *testing.T, s *simulation) {
				s.awaitPromotion(canary)
				s.crashOnce(canary)
				s.awaitSummary(0, "ok: v2 is live")
				s.crashOnce(canary)
				s.crashOnce(canary)
				s.awaitSummary(0, "warning: v2 has crashed 3 times")
				s.setHealthy(canary, false)
				time.Sleep(2 * time.Second)
				s.awaitSummary(0, "warning: v2 has crashed 4 times")
				s.setHealthy(canary, true)

				s.sendTraffic(20*time.Minute, always)
				s.awaitSummary(0, "warning: v2 has crashed 4 times")
				s.expectNotified("rollout.promote ok, alarm.raised warning")
				s.take(goBack, "dona rollout rollback web --to v1")
				s.expectServing(stable)
				s.awaitSummary(0, "failed: v2 was rolled back on request")
			})
		})
	}
}

func TestWarningAboutCrashesEndsAnHourAfterThem(t *testing.T) {
	teamSite(t, withStandby, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.crashOnce(canary)
		s.crashOnce(canary)
		time.Sleep(58 * time.Minute)
		if s.standbyStops() {
			t.Fatal("the way back has stopped during the warning")
		}
		s.sendTraffic(5*time.Minute, always)
		if !s.standbyStops() {
			t.Errorf("the standby is still kept: %v", s.summary())
		}
		s.expectNotified("rollout.promote ok, alarm.raised warning, alarm.resolved ok")
	})
}

func TestCrashesDoNotHideALaterFault(t *testing.T) {
	teamSite(t, withStandby, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.crashOnce(canary)
		s.crashOnce(canary)
		s.sendTraffic(6*time.Minute, always)
		s.breakSaves(canary)
		warning := s.awaitSummary(10*time.Minute, savesFail)
		if last := warning.Evidence[len(warning.Evidence)-1]; last.Label != "Crashes" {
			t.Errorf("the summary omits the crashes: %v", warning)
		}
		s.sendTraffic(2*time.Minute, always)
		s.expectNotified("rollout.promote ok, alarm.raised warning, alarm.raised warning")
	})
}

func TestBakeStatusReportsThatCrashesKeepTheFallback(t *testing.T) {
	teamSite(t, withBake, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.crashOnce(canary)
		s.crashOnce(canary)
		s.sendTraffic(20*time.Minute, always)
		s.expectBake("no usual route left to prove; .* standby time ends, and for as long as a warning keeps it$")
	})
}
