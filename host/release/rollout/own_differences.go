package rollout

import (
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// This file applies the differences that a user's check names. A measurement is stored with them
// applied, so every phase and every host sees the same verdict.

// qualify returns the difference for a name in a check's reply. A built-in symptom keeps its meaning
// only with a route, or a check that calls its failure "slow" would turn off the comparison of
// latencies. The built-in checks have no own differences, because they do not name every failure.
func qualify(q *donav1.AnalysisQuery, name string) string {
	builtInCheck := q.GetProvider() == comparegate.Provider || q.GetProvider() == rehearse.Provider
	if builtInCheck || isBuiltInOnRoute(name) && !releasetests.IsCheck(q) {
		return name
	}
	return classify.Own(q.GetName(), name)
}

func isBuiltInOnRoute(name string) bool {
	return classify.NamesPage(name) && comparison.CheckDifference(name) == nil
}

// applyAccepted removes the accepted own differences from a breach. It is a pass if no other is left.
func (c *Controller) applyAccepted(ctx context.Context, req *pluginv1.EvaluateRequest, m Measurement) (Measurement, error) {
	var named []string
	for _, name := range m.Differences {
		if difference := qualify(req.GetQuery(), name); !slices.Contains(named, difference) {
			named = append(named, difference)
		}
	}
	m.Differences = named
	if m.Verdict != Breach || !slices.ContainsFunc(named, classify.IsOwn) {
		return m, nil
	}
	var accepted []string
	if err := c.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		accepted, err = records.AcceptedOwn(tx, req.GetService(), req.GetCanaryVariant())
		return err
	}); err != nil {
		return Measurement{}, fmt.Errorf("read the accepted differences: %w", err)
	}
	m.Differences = classify.Uncovered(accepted, named)
	if len(m.Differences) == 0 {
		list := classify.List(named)
		if classify.TooManyToList(named) {
			list = fmt.Sprintf("all %d differences", len(named))
		}
		m.Verdict, m.Detail = Pass, text.Line(fmt.Sprintf("accepted %s; the check reported: %s", list, m.Detail))
		m.Value, m.HasValue = 0, false // it may be out of bounds, which would contradict the pass
	}
	return m, nil
}

// addOwnAccepted lists the accepted names of the request's check as its plugin spells them, because a
// plugin may skip what is in Rehearsal.accepted.
func addOwnAccepted(tx store.ReadTx, req *pluginv1.EvaluateRequest) error {
	if req.Rehearsal == nil {
		return nil
	}
	accepted, err := records.AcceptedOwn(tx, req.Service, req.CanaryVariant)
	for _, difference := range accepted {
		if name := classify.OwnName(difference); qualify(req.Query, name) == difference {
			req.Rehearsal.Accepted = append(req.Rehearsal.Accepted, name)
		}
	}
	return err
}

// symptomOf returns a built-in difference, or the name in an own one if that is a built-in symptom.
// Otherwise it returns "".
func symptomOf(difference string) string {
	name := classify.OwnName(difference)
	switch {
	case name == "":
		return difference
	case comparison.CheckDifference(name) == nil:
		return name
	}
	return ""
}

func lacksSymptom(difference string) bool { return symptomOf(difference) == "" }

// allowsRetry reports whether the accepted differences cover all that a rollback found, or all of
// its symptoms. An own difference such as "slow" is also covered by that symptom, which its plugin
// sees as accepted. The plugin may then pass, whatever else it has named.
func allowsRetry(accepted, found []string) bool {
	var symptoms []string
	for _, difference := range found {
		if symptom := symptomOf(difference); symptom != "" {
			symptoms = append(symptoms, symptom)
		}
	}
	isOpen := func(name string) bool { return !classify.Covers(accepted, classify.OwnName(name)) }
	coversAll := len(found) > 0 && !slices.ContainsFunc(classify.Uncovered(accepted, found), isOpen)
	coversSymptoms := len(symptoms) > 0 && len(classify.Uncovered(accepted, symptoms)) == 0
	return coversAll || coversSymptoms
}
