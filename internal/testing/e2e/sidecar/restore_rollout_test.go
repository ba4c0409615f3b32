//go:build linux

package sidecar

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// startRolledOut returns a system whose service web sends half of its traffic to the canary.
func startRolledOut(t *testing.T, flags string) (s *system, stable, canary *counted) {
	s = newSystem(t)
	stable, canary = s.startCounted("v1"), s.startCounted("v2")
	s.dona(startHalf + flags)
	systest.Until(s, "the first step", func() bool { return s.status("web").GetRollout().GetStepPercent() == 50 })
	return s, stable, canary
}

func TestRolloutRestoredWithoutTheRulesWaitsForAResume(t *testing.T) {
	s, _, canary := startRolledOut(t, "")
	s.dona("store backup old.backup")
	s.dona("rollout rollback web")
	s.restoreAnew()
	_, web := s.caller("shop", "web", "")
	s.awaitCallers("web", 1)
	if got := s.sendAsUsers(web, canary); got > 0 {
		t.Errorf("the rolled-back version got %d of 60 requests", got)
	}
	s.dona("rollout resume web")
	s.cluster.Hosts[0].Stop(systest.Patience)
	s.restart() // the same restore does not pause it again
	systest.Until(s, "the canary has its share", func() bool { return s.sendAsUsers(web, canary) > 0 })
}

func TestRestoredCanaryServesIfStableHasGone(t *testing.T) {
	s, stable, canary := startRolledOut(t, "")
	_, web := s.caller("shop", "web", "")
	s.dona("store backup old.backup")
	s.dona("rollout promote web --all")
	stable.stop()
	s.restoreAnew("rules.cache")
	for restored := false; !restored; {
		restored = s.status("web").GetWatchers().GetOnCurrentVersion() > 0
		if got := s.sendAsUsers(web, canary); got != 60 {
			t.Fatalf("the only version got %d of 60 requests", got)
		}
	}
}

// The restored weights name a version that has gone, and the one that replaced it has its own tests.
func TestVersionWithTestsServesAfterARestore(t *testing.T) {
	for _, history := range []string{"reconnects", "restarts"} {
		t.Run(history, func(t *testing.T) {
			s := newSystem(t, "python3")
			const server = " -- python3 -m http.server -b 127.0.0.1 {port}"
			tested := "--variant v2 --test 'sleep 600; : {url} {report}' --address " + s.Address() + server
			stable := s.start("run", "web", "--variant v1"+server)
			systest.Until(s, "the first version has weight", func() bool { return len(s.status("web").GetConfig().GetWeights()) > 0 })
			s.dona("flag set web dark --type bool --percent 100") // a durable write also stores the earlier ones
			s.dona("store backup old.backup")
			next := s.start("run", "web", "%s", tested)
			systest.Until(s, "the rollout", func() bool { return s.status("web").GetRollout() != nil })
			s.dona("rollout promote web --all")
			stable.Stop(systest.Patience)
			if history == "restarts" {
				next.Stop(systest.Patience)
			}
			s.restoreAnew("rules.cache")
			if history == "restarts" {
				s.start("run", "web", "%s", tested)
			}
			_, web := s.caller("shop", "web", "")
			s.awaitResponse("http://"+web, "200")
			s.dona("store release")
			s.UntilPrinted("keep it with dona rollout weights web v2=100", "dona status web")
			s.awaitCallers("web", 1)
			if got := get("http://" + web); !strings.HasPrefix(got, "200") {
				t.Errorf("after the release, a request gets %q", got)
			}
		})
	}
}

func TestRollbackAfterThePromotionSurvivesARestore(t *testing.T) {
	s, _, canary := startRolledOut(t, " --standby 1h")
	s.dona("rollout promote web --all")
	s.dona("store backup old.backup")
	s.dona("rollout rollback web")
	s.restoreAnew("rules.cache")
	_, web := s.caller("shop", "web", "")
	s.awaitCallers("web", 1)
	if got := s.sendAsUsers(web, canary); got > 0 {
		t.Errorf("the rolled-back version got %d of 60 requests", got)
	}
	systest.Until(s, "the rollback", func() bool {
		return s.status("web").GetRollout().GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	})
}

func TestCopiedBackDirectoryIsForeign(t *testing.T) {
	s := newSystem(t)
	host := s.cluster.Hosts[0]
	app := s.startCounted("v1")
	s.Sh("umask 077; dona token create ci --role admin >token")
	withToken := "dona services --api-token-file token --ca-file " + s.cluster.Bundle + " --host " + host.HTTP
	host.Stop(systest.Patience)
	s.Sh("cp -a %s copy", host.DataDir)
	time.Sleep(time.Second) // a certificate has whole seconds
	s.restart()
	_, web := s.caller("shop", "web", "")
	s.awaitCallers("web", 1)

	host.Stop(systest.Patience)
	s.Sh("rm -r %[1]s; cp -a copy %[1]s", host.DataDir)
	s.restart()
	const why = "the data directory is an older copy"
	s.UntilPrinted(why, "dona store info || true")
	s.MustPrint(1, "", withToken+" --timeout 2s")
	s.sendAsUsers(web, app)
	host.Stop(systest.Patience)
	s.restart()
	s.UntilPrinted(why, "dona store info || true")

	s.dona("store adopt --reason copied")
	s.dona("store release")
	s.awaitCallers("web", 1)
	host.Stop(systest.Patience)
	s.restart()
	s.awaitCallers("web", 1)
	if info := s.dona("store info"); strings.Contains(info, "foreign") {
		t.Errorf("the adopted store is foreign again:\n%s", info)
	}
}
