package variants

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// An uncaught error that is new in a version is a suspicion. It is never a proof, because healthy
// versions print errors too, and nothing shows whether a user was harmed.

// errorQuietTime is how long an error counts as continuing after it was last printed.
const errorQuietTime = 5 * time.Minute

// newErrors returns the errors to warn about.
func (r release) newErrors(record records.AppErrors, now time.Time) []*statev1.StoredError {
	if r.phase == afterRollback {
		return nil
	}
	found := slices.DeleteFunc(record.New(r.Variant, r.Earlier, r.accepted), func(e *statev1.StoredError) bool {
		return r.phase == inStandby && now.Sub(time.Unix(e.LatestUnix, 0)) > warningLifetime
	})
	return found[:min(len(found), maxWarnings)]
}

// warnAboutErrors adds a warning for repeated crashes and for each error, and keeps the release's earlier variants.
func (s suspicions) warnAboutErrors(service string, r release, errors []*statev1.StoredError, now time.Time) {
	s.warnAboutCrashes(service, r, now)
	for _, e := range errors {
		warning := fmt.Sprintf("%s prints a new uncaught error: %s; count: %d, and none on %s",
			r.Variant, uncaught.Describe(e.Error), e.Error.GetCount(), r.Earlier[0])
		c := &statev1.Concern{
			Kind: statev1.Concern_KIND_UNCAUGHT_ERROR, Variant: r.Variant, Control: r.Earlier[0], Predecessor: r.predecessor,
			Subject: uncaught.Describe(e.Error), Difference: uncaught.Difference(e.Error), Failed: e.Error.GetCount(), GoBack: new(r.wayBack()),
		}
		c.Warning = warning + r.advice(service, c.Difference)
		if now.Sub(time.Unix(e.LatestUnix, 0)) > errorQuietTime {
			c.EndedUnix = e.LatestUnix
		}
		s.add(c)
		s.keep(r, now)
	}
}

// uncomparedErrors returns a warning if the output of only one variant of a live rollout is read.
func uncomparedErrors(tx store.ReadTx, service string, r *statev1.Rollout) ([]*donav1.Alert, error) {
	if !records.Live(r) || r.GetFirstWeightsVersion() == 0 || !comparegate.Selected(r.GetSpec()) {
		return nil, nil
	}
	record, err := records.LoadAppErrors(tx, service)
	unread := slices.DeleteFunc([]string{r.Spec.GetStableVariant(), r.Spec.GetCanaryVariant()}, record.IsRead)
	if err != nil || len(unread) != 1 {
		return nil, err
	}
	text := "uncaught errors are not compared, because " + unread[0] + " was not started with dona run --inspect"
	return []*donav1.Alert{{Kind: donav1.Alert_KIND_OTHER, Text: text}}, nil
}
