package variants

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// followBake ends the bake of a variant that no longer serves. Otherwise it applies the differences
// that were accepted since the last tick. It returns the service's record of used pages.
func (m *Manager) followBake(tx store.Tx, l *lineup) (*statev1.BakeCalls, error) {
	record, err := callcounts.LoadBake(tx, l.service)
	if err != nil || l.Bake == nil {
		return record, err
	}
	settings := l.Bake.Settings
	switch stable := l.stableVariant(); stable {
	case settings.GetVariant():
	case l.Bake.Replaced: // the traffic has returned to a variant that is unproven too
		settings.Variant = stable
	default:
		l.Bake = nil
		return record, nil
	}
	own, ownErr := l.accepted(tx, settings.Variant)
	newest, newestErr := records.AcceptedIn(tx, l.rollout)
	if err := cmp.Or(ownErr, newestErr); err != nil {
		return nil, err
	}
	if slices.Contains(newest, comparison.Migration) { // the data stays migrated, whatever becomes of that release
		own = append(own, comparison.Migration)
	}
	settings.Accepted = records.Union(settings.Accepted, own)
	switch recorded := record.Evidence.GetSettings(); {
	case recorded.GetVariant() != settings.Variant:
		spec := record.Evidence.GetSpec() // the record of a rollback has no settings
		callcounts.StartBake(record, settings, l.rollout, m.WallClock())
		record.Evidence.Spec = cmp.Or(spec, record.Evidence.Spec)
	case proto.Equal(recorded, settings):
		return record, nil
	}
	record.Evidence.Settings = settings
	return record, callcounts.SaveBake(tx, l.service, record)
}

// noteUnproven records what a bake still waits for.
func noteUnproven(b *statev1.Bake, e *statev1.BakeEvidence, findings []judge.Finding, hasNewErrors bool, now time.Time) {
	switch {
	case len(findings) > 0 && findings[0].IsShape():
		b.Unproven = findings[0].Subject() + " has changed its response"
	case len(findings) > 0:
		b.Unproven = findings[0].Subject() + " has failed on it"
	case hasNewErrors:
		b.Unproven = "it has printed a new uncaught error"
	default:
		b.Unproven = verdict.Unproven(e)
	}
	noteUntried(b, e)
	b.Expired = b.Unproven != "" && units.ToMS(now) >= b.DeadlineMs
	if b.Expired {
		b.Unproven = ""
	}
}

// noteUntried counts the usual routes that have not worked yet, and names one, preferably a write.
func noteUntried(b *statev1.Bake, e *statev1.BakeEvidence) {
	routes := map[uint32]bool{}
	b.UntriedExample = ""
	for _, page := range slices.Backward(e.Unused) {
		routes[page.Route] = true
		if page.Name != "" && (page.Write || !classify.IsWrite(b.UntriedExample)) {
			b.UntriedExample = page.Name
		}
	}
	b.Untried = uint32(len(routes))
}

// stableVariant returns the variant that serves apart from a canary, or "" if there are several.
func (l *lineup) stableVariant() string {
	switch {
	case l.rollingOut():
		return l.rollout.GetSpec().GetStableVariant()
	case len(l.serving) == 1:
		return l.serving[0]
	}
	return ""
}

// awaitsWrites reports whether a usual write has not worked yet, or any write has failed lately.
func awaitsWrites(e *statev1.BakeEvidence, findings []judge.Finding) bool {
	return slices.ContainsFunc(e.Unused, (*statev1.UsedPage).GetWrite) ||
		slices.ContainsFunc(findings, func(f judge.Finding) bool { return classify.IsWrite(f.Name) })
}
