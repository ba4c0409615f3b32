package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/service"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// reportReach sends a caller's report about the silent endpoint m.
func (w *world) reportReach(reachable bool) {
	problems := &donav1.RoutingProblems{Service: "web", UnreachableEndpoints: []string{"m"}}
	if reachable {
		problems = &donav1.RoutingProblems{Service: "web", ReachableEndpoints: []string{"m"}}
	}
	reports := service.NewReports(w.plane, discardCalls{}, time.Now, nil)
	_, _, err := reports.Take(w.tb.Context(), service.Reporter{}, &donav1.StatsBatch{RoutingProblems: []*donav1.RoutingProblems{problems}})
	must(w.tb, err)
}

// silenceOfM returns the time by which callers identify the silence, or 0 if they do not get the endpoint.
func (w *world) silenceOfM() int64 {
	config := w.build(nil).Config
	for _, e := range config.GetLastResort().GetEndpoints() {
		return max(e.SilentUnixMs, e.ConfirmedUnixMs)
	}
	return config.GetConnection().GetPrimarySilentUnixMs()
}

func TestOneCallerGivesUpOnASilentEndpoint(t *testing.T) {
	const forgotten, kept, confirmed = "forgotten", "kept", "confirmed"
	for name, c := range map[string]struct {
		traits           string
		gap, othersReach time.Duration // in that order
		want             string
	}{
		"nobody reaches it":                {"", 70 * time.Second, 0, forgotten},
		"another caller reaches it":        {"", 0, 70 * time.Second, confirmed},
		"another program has its address":  {"", 70 * time.Second, 70 * time.Second, forgotten},
		"it has mTLS":                      {"mtls", 70 * time.Second, 0, kept},
		"nobody reaches a primary":         {"tcp", 70 * time.Second, 0, forgotten},
		"another caller has a session":     {"tcp", 0, 70 * time.Second, confirmed},
		"a session began after a long gap": {"tcp", 70 * time.Second, 70 * time.Second, kept},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.register(instance("m", "v1", c.traits))
				w.end("m")
				since := w.silenceOfM()
				time.Sleep(c.gap)
				for range c.othersReach / (5 * time.Second) {
					w.reportReach(true)
					time.Sleep(5 * time.Second)
				}
				w.reportReach(false)
				got := confirmed
				switch w.silenceOfM() {
				case 0:
					got = forgotten
				case since:
					got = kept
				}
				if since == 0 || got != c.want {
					t.Errorf("the endpoint was silent since %d, and is %s, want %s", since, got, c.want)
				}
			})
		})
	}
}
