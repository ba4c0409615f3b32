package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Claim is a sentence of the summary and whether it is true.
type Claim struct {
	OK   bool   `json:"ok"`
	Text string `json:"text"`
}

// promoted wants the repaired version to have been seen at every step, then PROMOTED with all the
// traffic.
func promoted(seen []sighting) Claim {
	ok := true
	for i, percent := range steps {
		found := slices.ContainsFunc(seen, func(s sighting) bool {
			return s.step == uint32(i) && s.percent == percent && s.canary == percent && !render.Ended(s.state)
		})
		ok = ok && found
	}
	last := lastOf(seen)
	ok = ok && last.state == donav1.RolloutStatus_STATE_PROMOTED && last.canary == 100
	if !ok {
		return Claim{false, fmt.Sprintf("%s is not PROMOTED through %s: %s", repaired, percents(), course(seen))}
	}
	return Claim{true, fmt.Sprintf("%s was PROMOTED through %s", repaired, percents())}
}

// held wants HOLDING after the plugin was killed, with the weights as they were,
// and the same rollout to have gone on with a new process of the plugin.
func held(seen []sighting, f *facts) Claim {
	for i, s := range seen {
		if s.state != donav1.RolloutStatus_STATE_HOLDING || s.at.Before(f.killedAt) {
			continue
		}
		rest := seen[i+1:]
		next := slices.IndexFunc(rest, func(r sighting) bool { return r.state != donav1.RolloutStatus_STATE_HOLDING })
		switch {
		case next < 0:
			return Claim{false, "the rollout stayed HOLDING after the analysis plugin was killed"}
		case s.canary != s.percent || slices.ContainsFunc(rest[:next], func(r sighting) bool { return r.canary != s.canary }):
			return Claim{false, fmt.Sprintf("the weights changed while HOLDING: %s", course(seen))}
		case f.reborn == 0 || f.reborn == f.killed:
			return Claim{false, fmt.Sprintf("the analysis plugin did not restart: killed pid %d, current pid %d", f.killed, f.reborn)}
		}
		return Claim{true, fmt.Sprintf("the rollout was HOLDING at %d%% for %s, until the host had restarted the plugin",
			s.percent, render.Seconds(rest[next].at.Sub(s.at)))}
	}
	return Claim{false, "no HOLDING was seen after the analysis plugin was killed: " + course(seen)}
}

// survived wants requests to have been answered without a host, and what the
// host keeps to be the same after it came back.
func survived(f *facts) Claim {
	before, after := f.before.GetConfig(), f.after.GetConfig()
	quarantine := slices.Equal(before.GetQuarantinedVariants(), after.GetQuarantinedVariants())
	weights := slices.EqualFunc(before.GetWeights(), after.GetWeights(), func(a, b *donav1.VariantWeight) bool { return proto.Equal(a, b) })
	switch {
	case f.alone == 0:
		return Claim{false, "no request was served while the host was down"}
	case !weights:
		return Claim{false, fmt.Sprintf("the weights changed across the host restart: %v, then %v", before.GetWeights(), after.GetWeights())}
	case !quarantine:
		return Claim{false, fmt.Sprintf("the quarantine changed across the host restart: %v, then %v", before.GetQuarantinedVariants(), after.GetQuarantinedVariants())}
	case after.GetVersion() < before.GetVersion():
		return Claim{false, fmt.Sprintf("the version decreased across the host restart: %d, then %d", before.GetVersion(), after.GetVersion())}
	case f.after.GetRollout().GetId() != f.before.GetRollout().GetId() || f.after.GetRollout().GetState() != f.before.GetRollout().GetState():
		return Claim{false, "the host lost the rollout when it was killed"}
	}
	return Claim{true, fmt.Sprintf("the proxy served %d requests without the host, which then restarted with the same state", f.alone)}
}

// rolledBack returns an error unless the canary is rolled back, quarantined and without weight,
// for a reason that names the fault.
func rolledBack(reply *donav1.StatusReply, fault string) error {
	st := reply.GetRollout()
	variant := st.GetCanaryVariant()
	switch {
	case st.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK:
		return fmt.Errorf("%s is %s, not ROLLED_BACK", variant, render.State(st.GetState()))
	case canaryWeight(reply) != 0:
		return fmt.Errorf("%s still has %d%% after it was ROLLED_BACK", variant, canaryWeight(reply))
	case !slices.Contains(reply.GetConfig().GetQuarantinedVariants(), variant):
		return fmt.Errorf("%s is ROLLED_BACK and not quarantined", variant)
	case !strings.Contains(st.GetReason(), fault):
		return fmt.Errorf("%s was ROLLED_BACK for another reason than %s", variant, fault)
	}
	return nil
}

// stoppedByRehearsal requires that visitors arrived during the rehearsal, and none reached the version.
func stoppedByRehearsal(reply *donav1.StatusReply, before, after totals) Claim {
	if err := rolledBack(reply, scriptPath); err != nil {
		return Claim{false, err.Error()}
	}
	visitors, reached := after.visitors-before.visitors, after.variants[brokenPage].requests
	switch {
	case !strings.Contains(reply.GetRollout().GetReason(), rehearse.CheckName):
		return Claim{false, brokenPage + " was not stopped by the rehearsal"}
	case visitors == 0 || reached > 0:
		return Claim{false, fmt.Sprintf("%d visitors arrived during the rehearsal, and %s got %d of their requests", visitors, brokenPage, reached)}
	}
	return Claim{true, fmt.Sprintf("%s was ROLLED_BACK; none of the %d visitors in that time reached it", brokenPage, visitors)}
}

// stoppedByVisitors requires that visitors saw the fault for which the version was rolled back.
func stoppedByVisitors(reply *donav1.StatusReply, before, after totals) Claim {
	if err := rolledBack(reply, "404"); err != nil {
		return Claim{false, err.Error()}
	}
	return Claim{after.lostSaves > 0, fmt.Sprintf("%s was ROLLED_BACK; until that took effect, saving returned 404 for %d of the %d visitors",
		brokenSave, after.lostSaves, after.visitors-before.visitors)}
}

// served requires that only the broken save failed, and that the visitors followed each verdict.
func served(t totals, rollbackApplied time.Time) Claim {
	text := fmt.Sprintf("failed requests: %d of %d in the whole demo, apart from the %d saves on %s", t.failed, t.requests, t.lostSaves, brokenSave)
	switch {
	case t.failed > 0:
		return Claim{false, text + "; the first: " + t.firstFailure}
	case t.variants[brokenPage].requests > 0:
		return Claim{false, "a visitor reached " + brokenPage + " after its rollback"}
	case t.variants[brokenSave].lastVisit.After(rollbackApplied):
		return Claim{false, "a visitor reached " + brokenSave + " after its rollback"}
	case !t.variants[repaired].lastVisit.After(t.variants[original].lastVisit):
		return Claim{false, "the latest visitor did not reach " + repaired}
	}
	return Claim{true, text}
}

func lastOf(seen []sighting) sighting {
	if len(seen) == 0 {
		return sighting{}
	}
	return seen[len(seen)-1]
}

// course is what was seen of a rollout, for a reason.
func course(seen []sighting) string {
	var parts []string
	for _, s := range seen {
		parts = append(parts, fmt.Sprintf("%s at %d%%", render.State(s.state), s.percent))
	}
	if len(parts) == 0 {
		return "no rollout state was observed"
	}
	return "observed " + strings.Join(slices.Compact(parts), ", ")
}
