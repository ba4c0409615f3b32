package rehearsal

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// fields compares JSON. A page differs if it no longer requires credentials. A lost field is a
// difference with the inspect setting, and otherwise a note.
type fields struct {
	*scope
	ledger   *ledger
	baseline *baseline
}

func (f *fields) inspects() bool { return f.stable.Settings.GetInspect() }

// lostFields compares all of a probe's responses with all of the page's references, so a field that
// comes and goes on either variant is no loss.
func (f *fields) lostFields(p *page, canary *fetch.View, seen *shape.Shape) *rules.Loss {
	areJSON := canary.Shape != nil && p.Reference.Shape != nil
	if !f.inspects() || !areJSON || f.mayServePages(p) {
		return nil
	}
	seen.Add(canary.Shape, 0)
	changes := f.changedFields(p, seen)
	if len(changes) == 0 {
		return nil
	}
	p.fields = changes
	return &rules.Loss{Symptom: classify.ChangedField, What: "has changed: " + f.describeFields(changes)}
}

// mayBeLoadingData reports whether a probe's loss is only null values and empty lists.
func (t *probe) mayBeLoadingData() bool {
	isLasting := func(c *donav1.ShapeChange) bool { return !shape.LacksData(c) }
	return t.loss.Symptom == classify.ChangedField && !slices.ContainsFunc(t.page.fields, isLasting)
}

// changedFields adds the page's reference to stable's shape, and returns the changes that are not accepted.
func (f *fields) changedFields(p *page, canary *shape.Shape) (changes []*donav1.ShapeChange) {
	var client uint32
	if p.mayQuote() {
		client = shape.Anybody
	}
	p.stableShape.Add(p.Reference.Shape, client)
	for _, c := range shape.Compare(&p.stableShape, canary) {
		isField := c.Field != "" // package rules compares the whole document
		if isField && !shape.IsAccepted(f.accepted, c.ShapeChange, p.exactName()) {
			changes = append(changes, c.ShapeChange)
		}
	}
	return changes
}

func (f *fields) describeFields(changes []*donav1.ShapeChange) string {
	return shape.DescribeAll(changes, f.canary.Name, f.stable.Name)
}

// mayServePages reports whether JSON may be meant for the site's own scripts, which change together
// with it. A path that is listed for a token is meant for programs, unless the browser has seen a page call it.
func (f *fields) mayServePages(p *page) bool {
	header := f.stable.Settings.Login.GetHeader()
	hasToken := p.LoggedIn && header != "" && !strings.EqualFold(header, "Cookie")
	route := classify.Route(http.MethodGet, p.URL.Path)
	return slices.ContainsFunc(f.ledger.pages, func(other *page) bool {
		if other.Reference == nil || !other.Reference.HasScripts {
			return false
		}
		return !hasToken || other.Reference.Calls(route)
	})
}

// noteFields lists the changed fields of a page that has no loss.
func (f *fields) noteFields(p *page, canary *fetch.View) {
	isPublic := p.isPublic() && !p.LoggedIn
	mayList := isPublic || f.inspects() || f.options.BothVersions
	if !mayList || p.Reference.Shape == nil || canary.Shape == nil {
		return
	}
	changes, lost := f.changedFields(p, canary.Shape), p.Reference.Outline.LostKeys(canary.Outline)
	text := "has changed"
	if lost > 0 {
		text = "lacks " + report.Plural(lost, "JSON key") + " of " + f.stable.Name
	}
	if len(changes) > 0 {
		text += ": " + f.describeFields(changes) + f.whyFieldsPass(p)
	}
	if len(changes) > 0 || lost > 0 && !p.Crawled {
		f.ledger.notePage(p, ordinary, text)
	}
}

func (f *fields) whyFieldsPass(p *page) string {
	switch {
	case f.mayServePages(p):
		return "; the site's own scripts may have changed with it"
	case !f.inspects():
		return "; with inspect, that is a difference"
	}
	return ""
}

// isExposed reports whether the canary returns JSON for an anonymous request that stable denies.
func (f *fields) isExposed(p *page, stable, canary *fetch.View) bool {
	onlyErrors := canary.Outline.HasErrors && !canary.Outline.HasData // as GraphQL denies a request
	hasData := canary.Shape != nil && !onlyErrors && !canary.RequiresLogin()
	isDenied := !stable.Succeeded() && stable.RequiresLogin() && !p.LoggedIn
	return hasData && isDenied && !f.isAccepted(p, comparison.Exposed)
}

func (f *fields) lostAuthentication(p *page, canary *fetch.View) *rules.Loss {
	if !f.isExposed(p, p.Reference, canary) {
		return nil
	}
	return &rules.Loss{Symptom: comparison.Exposed, What: "returns JSON without credentials", Stable: p.Reference.Describe()}
}

// isDenialReference reports whether a denial is what to expect of the canary. It is not if stable has
// banned the rehearsal, and so also denies a page that it has served.
func (f *fields) isDenialReference(ctx context.Context, p *page, stable, canary *fetch.View) bool {
	if !f.isExposed(p, stable, canary) || p.Reference != nil && p.Reference.Succeeded() {
		return false
	}
	return !f.baseline.bansRehearsal(ctx, stable)
}
