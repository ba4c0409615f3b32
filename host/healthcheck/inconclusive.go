package healthcheck

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

const (
	inconclusive = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE

	// maxHandovers bounds the checkers that try a task in one round.
	maxHandovers = 8
	// outsideTries is how many external checkers try a task before the hosts may.
	outsideTries = 2

	inconclusiveFor    = 30 * time.Second
	inconclusiveChecks = 3
	// streakKept is the least time for which a target that is no longer checked is tracked.
	streakKept = time.Minute
	maxStreaks = 1024
)

// handOver records a checker's result in the task's round, and reports whether another
// checker should try immediately. A round ends with a conclusive result or when all have
// tried, so a checker that has been repaired gets its tasks back.
func handOver(tx store.ReadTx, plane Plane, t *statev1.Check, checker string, r Report) (bool, error) {
	tried := t.Tried
	if t.Tried = nil; r.Result != inconclusive {
		t.Unable = tried
		return false, nil
	}
	if !slices.Contains(tried, checker) {
		tried = append(tried, checker)
	}
	live, err := liveCheckers(tx, tx.Now().UnixMilli())
	if err != nil {
		return false, err
	}
	how, err := plane.Scope(tx, t.Scope)
	if err != nil && !errors.Is(err, store.ErrDamaged) { // sync reports a corrupt scope
		return false, err
	}
	if outside, inside := able(without(live, tried), how.Probe, how.level()); outside+inside == 0 || len(tried) >= maxHandovers {
		return false, nil
	}
	t.Tried = tried
	return true, nil
}

// handedToHosts reports whether hosts should no longer leave a task to external checkers.
func (c *claiming) handedToHosts(o *offer, t *statev1.Check) bool {
	if len(t.Tried) == 0 {
		return false
	}
	left := without(c.live, t.Tried)
	if by := t.GetHealth().GetBy(); len(by) == 1 {
		delete(left, by[0]) // it cannot confirm its own failure report
	}
	outside, _ := able(left, o.Probe, o.level())
	return outside == 0 || len(t.Tried) >= outsideTries
}

// anotherOpinion reports whether a checker that could give a second opinion is left to try.
func (c *claiming) anotherOpinion(o *offer, t *statev1.Check) bool {
	if len(t.Tried) == 0 {
		return o.second
	}
	outside, inside := able(without(c.live, t.Tried), o.Probe, o.level())
	return outside+inside > 0
}

func without(live map[string]*statev1.Checker, ids []string) map[string]*statev1.Checker {
	live = maps.Clone(live)
	for _, id := range ids {
		delete(live, id)
	}
	return live
}

// streaks tracks the checkers that keep reporting no result for a target to this host.
type streaks struct {
	mu    sync.Mutex
	all   map[attempt]streak
	swept time.Time
}

type attempt struct {
	place
	checker string
}

type streak struct {
	since, last, expires time.Time
	checks               int
	detail               string
}

func (s *streaks) observe(checker string, r Report, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := attempt{place{r.Plane, r.Scope, r.ID}, checker}
	if r.Result != inconclusive {
		delete(s.all, key)
		return
	}
	old, known := s.all[key]
	if !known {
		if len(s.all) >= maxStreaks && now.Sub(s.swept) > streakKept {
			maps.DeleteFunc(s.all, func(_ attempt, st streak) bool { return now.After(st.expires) })
			s.swept = now
		}
		if len(s.all) >= maxStreaks {
			return
		}
		old.since, old.last = now, now
	}
	s.all[key] = streak{since: old.since, last: now, expires: now.Add(max(streakKept, 2*now.Sub(old.last))), checks: old.checks + 1, detail: r.Detail}
}

// addAlarms extends the alarms of the scopes that have long streaks.
func (s *streaks) addAlarms(alarms map[group]string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := map[group][]string{}
	for key, st := range s.all {
		if st.checks >= inconclusiveChecks && st.last.Sub(st.since) >= inconclusiveFor && now.Before(st.expires) {
			g := group{key.plane, key.scope}
			found[g] = append(found[g], fmt.Sprintf("checker %s on %s: %s", key.checker, key.id, st.detail))
		}
	}
	for g, lines := range found {
		if alarms[g] != "" {
			alarms[g] += "; "
		}
		alarms[g] += fmt.Sprintf("%d checks are persistently inconclusive, so health is updated only if another checker succeeds; %s", len(lines), slices.Min(lines))
	}
}
