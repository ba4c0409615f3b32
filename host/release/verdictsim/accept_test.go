package verdictsim

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Together, these routes have most of the traffic.
var cleanupEntries = []string{"denied:/cart", "not-found:/products/**", "not-found:GET /search"}

// cleanUp removes two pages and protects a third.
func cleanUp(x *exchange) {
	switch {
	case x.path == "/cart":
		x.status = http.StatusUnauthorized
	case x.path == "/search", strings.HasPrefix(x.path, "/products/"):
		x.status = http.StatusNotFound
	}
}

func cleanupScenario(rehearse bool, entries ...string) scenario {
	return scenario{rehearse: rehearse, before: 2 * time.Minute, release: release{respond: onCanary(cleanUp)}, settings: func(r *donav1.StartRolloutRequest) {
		r.Accept = entries
	}}
}

// supersede starts the rollout of another variant, which behaves like the first canary.
func (s *simulation) supersede(variant string) {
	endpoint := &donav1.SyncedEndpoint{Id: variant, Address: canary + ":8" + variant[1:], Variant: variant}
	_, err := s.plane.Sync(s.t.Context(), &donav1.SyncEndpointsRequest{Source: "test", Service: web, Put: []*donav1.SyncedEndpoint{endpoint}})
	must(s.t, err)
	spec := s.spec()
	spec.CanaryVariant, spec.Supersede = variant, true
	must(s.t, s.rollouts.Start(s.t.Context(), "test", spec))
}

func TestIntendedChangesShipWithLaterCommits(t *testing.T) {
	byCommand := cleanupScenario(true)
	byCommand.begin = func(s *simulation) {
		must(s.t, s.accept(canary, cleanupEntries...))
		must(s.t, s.rollouts.Start(s.t.Context(), "test", s.spec()))
	}
	for name, c := range map[string]scenario{
		"gate": cleanupScenario(false, cleanupEntries...), "rehearsal": cleanupScenario(true, cleanupEntries...), "inherited": byCommand,
	} {
		t.Run(name, func(t *testing.T) {
			c.run(t, func(t *testing.T, s *simulation) {
				for _, next := range []string{"v3", "v4"} {
					s.replay(45 * time.Second)
					s.supersede(next)
				}
				status := s.expect(time.Hour, promoted, "not compared: denied:/cart")
				if n := s.count(rollout.Rollback); n > 0 || (len(status.Inherited) > 0) != (name == "inherited") {
					t.Errorf("%d rollbacks; inherited: %q", n, status.Inherited)
				}
				if n := s.latest().Record.GetPause().GetCount(); n > 0 {
					t.Errorf("the canary was paused %d times", n)
				}
			})
		})
	}
}

func TestUndeclaredPageIsRolledBack(t *testing.T) {
	for _, rehearse := range []bool{false, true} {
		cleanupScenario(rehearse, cleanupEntries[:2]...).run(t, func(t *testing.T, s *simulation) {
			if got := s.expect(time.Hour, rolledBack, "/search").Differences; !slices.Equal(got, cleanupEntries[2:]) {
				t.Errorf("the differences are %q", got)
			}
		})
	}
}

func TestRollbackNamesEveryDifference(t *testing.T) {
	cleanupScenario(true).run(t, func(t *testing.T, s *simulation) {
		found := s.expect(time.Hour, rolledBack, "rehearsal").Differences
		if want := []string{"denied:GET /cart", "not-found:GET /products/*", "not-found:GET /search"}; !slices.Equal(found, want) {
			t.Fatalf("got %q, want %q", found, want)
		}
		must(t, s.accept(canary, found...))
		s.start()
		s.expect(time.Hour, promoted, "")
	})
}

func TestGateNamesRoutesInsteadOfASymptom(t *testing.T) {
	c := cleanupScenario(false)
	c.rate, c.before = 100, 0
	c.run(t, func(t *testing.T, s *simulation) {
		found := s.expect(time.Hour, rolledBack, "").Differences
		if len(found) == 0 || slices.Contains(found, "not-found") {
			t.Fatalf("the differences are %q", found)
		}
		must(t, s.accept(canary, found...))
		s.start() // fails while the variant is quarantined
	})
}

func TestAcceptListWaivesNoLimit(t *testing.T) {
	c := cleanupScenario(false)
	c.settings = func(r *donav1.StartRolloutRequest) {
		r.Accept, r.FailureStatuses = cleanupEntries, []string{"404"}
	}
	c.run(t, func(_ *testing.T, s *simulation) { s.expect(time.Hour, rolledBack, "failed") })
}

// The pages disappear after the promotion, as when a flag removes them.
func TestStandbyWatchAcceptsPrefixes(t *testing.T) {
	for _, entries := range [][]string{nil, {"not-found:/products/**", "not-found:/static/**", "not-found:/search", "not-found:GET /"}} {
		c := scenario{settings: func(r *donav1.StartRolloutRequest) {
			withStandby(r)
			r.Accept, r.StepSeconds = entries, 15
		}}
		c.run(t, func(t *testing.T, s *simulation) {
			s.expect(time.Hour, promoted, "")
			s.release.respond = onCanary(func(x *exchange) {
				if x.method == http.MethodGet && x.path != "/cart" && x.path != "/report" {
					x.status = http.StatusNotFound
				}
			})
			s.replayWhile(time.Minute, func() bool { return len(s.rollouts.Alarms()) == 0 })
			if alarms := s.rollouts.Alarms(); (len(alarms) > 0) != (entries == nil) {
				t.Errorf("with %q, the alarms are %q", entries, alarms)
			}
		})
	}
}
