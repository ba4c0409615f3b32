package demo

import (
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	progressing = donav1.RolloutStatus_STATE_PROGRESSING
	holding     = donav1.RolloutStatus_STATE_HOLDING
	promotedSt  = donav1.RolloutStatus_STATE_PROMOTED
	rolledBckSt = donav1.RolloutStatus_STATE_ROLLED_BACK
)

var origin = time.Unix(1000, 0)

// at is a sighting s seconds after the beginning, with the weight of its percent.
func at(s int, state donav1.RolloutStatus_State, step, percent uint32) sighting {
	return sighting{at: origin.Add(time.Duration(s) * time.Second), state: state, step: step, percent: percent, canary: percent}
}

func want(t *testing.T, c Claim, ok bool, text string) {
	t.Helper()
	if c.OK != ok || !strings.Contains(c.Text, text) {
		t.Errorf("claim is %v %q, want %v with %q", c.OK, c.Text, ok, text)
	}
}

// Each claim has to be refused when any part of it was not seen.

func TestPromoted(t *testing.T) {
	all := []sighting{at(0, progressing, 0, 10), at(4, progressing, 1, 50), at(8, progressing, 2, 100), at(12, promotedSt, 2, 100)}
	want(t, promoted(all), true, "PROMOTED through 10%, 50%, 100%")
	want(t, promoted(nil), false, "no rollout state was observed")
	want(t, promoted(all[:3]), false, "not PROMOTED")
	want(t, promoted([]sighting{all[0], all[2], all[3]}), false, "not PROMOTED")
	light := append([]sighting{}, all...)
	light[1].canary = 10
	want(t, promoted(light), false, "not PROMOTED")
	end := append([]sighting{}, all...)
	end[3].canary = 50
	want(t, promoted(end), false, "not PROMOTED")
}

func TestHeld(t *testing.T) {
	f := &facts{killed: 11, reborn: 12, killedAt: origin.Add(5 * time.Second)}
	before := at(4, progressing, 1, 50)
	hold, on := at(8, holding, 1, 50), at(13, progressing, 1, 50)
	want(t, held([]sighting{before, hold, on}, f), true, "HOLDING at 50% for 5.0 s")
	want(t, held([]sighting{before, on}, f), false, "no HOLDING")
	want(t, held([]sighting{before, hold}, f), false, "stayed HOLDING")
	want(t, held([]sighting{before, at(3, holding, 1, 50), on}, f), false, "no HOLDING")
	moved := at(9, holding, 1, 50)
	moved.canary = 100
	want(t, held([]sighting{before, hold, moved, on}, f), false, "weights changed")
	want(t, held([]sighting{before, hold, on}, &facts{killed: 11, reborn: 11, killedAt: f.killedAt}), false, "did not restart")
}

func TestProven(t *testing.T) {
	good := func() *attested {
		return &attested{entries: 40, told: map[string]bool{"rollout.start": true, "rollout.hold": true, "rollout.promote": true, "rollout.rollback": true},
			changed: 20, found: 20, foundErr: errors.New("entry 20")}
	}
	want(t, proven(good()), true, "40 entries")
	for text, change := range map[string]func(*attested){
		"verification failed":            func(f *attested) { f.err = errors.New("no") },
		"is empty":                       func(f *attested) { f.entries = 0 },
		"no entry of kind rollout.start": func(f *attested) { delete(f.told, "rollout.start") },
		"of kind rollout.rollback":       func(f *attested) { delete(f.told, "rollout.rollback") },
		"missed a changed byte":          func(f *attested) { f.foundErr = nil },
		"reported entry 21":              func(f *attested) { f.found = 21 },
	} {
		f := good()
		change(f)
		want(t, proven(f), false, text)
	}
}

func TestSurvived(t *testing.T) {
	reply := func(version uint64, weight uint32, quarantined, rollout string) *donav1.StatusReply {
		return &donav1.StatusReply{
			Config: &donav1.ConfigSnapshot{
				Version: version, QuarantinedVariants: []string{quarantined},
				Weights: []*donav1.VariantWeight{{Variant: "v2", Weight: weight}},
			},
			Rollout: &donav1.RolloutStatus{Id: rollout, State: rolledBckSt},
		}
	}
	before := reply(7, 100, "v3", "r-1")
	good := facts{before: before, after: reply(9, 100, "v3", "r-1"), alone: 300}
	want(t, survived(&good), true, "300 requests")
	for text, change := range map[string]func(*facts){
		"no request":        func(f *facts) { f.alone = 0 },
		"weights":           func(f *facts) { f.after = reply(9, 50, "v3", "r-1") },
		"version decreased": func(f *facts) { f.after = reply(6, 100, "v3", "r-1") },
		"quarantine":        func(f *facts) { f.after = reply(9, 100, "v1", "r-1") },
		"lost the rol":      func(f *facts) { f.after = reply(9, 100, "v3", "r-2") },
	} {
		f := good
		change(&f)
		want(t, survived(&f), false, text)
	}
}

func rollbackOf(variant, reason string) *donav1.StatusReply {
	return &donav1.StatusReply{
		Config:  &donav1.ConfigSnapshot{QuarantinedVariants: []string{variant}},
		Rollout: &donav1.RolloutStatus{CanaryVariant: variant, State: rolledBckSt, Reason: reason},
	}
}

// visited returns the counts of one visit to each website, in order.
func visited(t *testing.T, sites ...Website) totals {
	visitors := newTraffic("")
	for _, site := range sites {
		server := httptest.NewServer(site)
		visitors.url = server.URL
		visitors.visit(t.Context())
		visitors.transport.CloseIdleConnections()
		server.Close()
	}
	return visitors.totals()
}

var (
	v1 = Website{Variant: original}
	v2 = Website{Variant: brokenPage, Without: scriptPath}
	v3 = Website{Variant: brokenSave, Without: savePath}
	v4 = Website{Variant: repaired}
)

func TestStoppedByRehearsal(t *testing.T) {
	const reason = "built-in rehearsal: GET / on v2 loads /app.js, which returns 404"
	reply, spared := rollbackOf("v2", reason), visited(t, v1, v1)
	want(t, stoppedByRehearsal(reply, totals{}, spared), true, "none of the 2 visitors")
	want(t, stoppedByRehearsal(reply, spared, spared), false, "0 visitors arrived")
	want(t, stoppedByRehearsal(reply, totals{}, visited(t, v1, v2)), false, "v2 got 3 of their requests")
	for text, change := range map[string]func(*donav1.StatusReply){
		"not ROLLED_BACK": func(r *donav1.StatusReply) { r.Rollout.State = promotedSt },
		"still has 10%":   func(r *donav1.StatusReply) { r.Config.Weights = []*donav1.VariantWeight{{Variant: "v2", Weight: 10}} },
		"not quarantined": func(r *donav1.StatusReply) { r.Config.QuarantinedVariants = nil },
		"another reason":  func(r *donav1.StatusReply) { r.Rollout.Reason = "v2 crashed" },
		"not stopped by":  func(r *donav1.StatusReply) { r.Rollout.Reason = "GET /app.js returned 404" },
	} {
		changed := rollbackOf("v2", reason)
		change(changed)
		want(t, stoppedByRehearsal(changed, totals{}, spared), false, text)
	}
}

func TestStoppedByVisitors(t *testing.T) {
	reply := rollbackOf("v3", "POST /cart returned 404")
	want(t, stoppedByVisitors(reply, totals{}, visited(t, v1, v3)), true, "404 for 1 of the 2 visitors")
	want(t, stoppedByVisitors(reply, totals{}, visited(t, v1, v1)), false, "404 for 0 of the 2 visitors")
	want(t, stoppedByVisitors(rollbackOf("v3", "v3 crashed"), totals{}, visited(t, v3)), false, "another reason")
}

func TestServed(t *testing.T) {
	later := time.Now().Add(time.Hour)
	want(t, served(visited(t, v1, v3, v4), later), true, "failed requests: 0 of 9 in the whole demo, apart from the 1 saves")
	want(t, served(visited(t, v3, v4), origin), false, "reached v3 after its rollback")
	want(t, served(visited(t, Website{Variant: brokenPage}, v4), later), false, "reached v2 after its rollback")
	want(t, served(visited(t, v4, v1), later), false, "did not reach v4")
	want(t, served(totals{}, later), false, "did not reach v4")
	want(t, served(visited(t, Website{Variant: repaired, Without: savePath}), later), false, "/cart returned 404")
	want(t, served(visited(t, Website{Variant: brokenSave, Without: scriptPath}, v4), later), false, "failed requests: 1 of 6")
	refused := newTraffic("")
	refused.count(origin, "/", outcome{err: errors.New("connection refused")})
	want(t, served(refused.totals(), later), false, "connection refused")
}
