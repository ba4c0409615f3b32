package rehearsal

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// With the inspect setting, a page also differs if its JSON has lost a field, or no longer requires
// credentials. Otherwise those are notes.

func (r *run) inspects() bool { return r.stable.Settings.GetInspect() }

// lostFields compares all of a probe's responses with all of the page's references, so a field that
// comes and goes on either variant is no loss.
func (r *run) lostFields(t *probe, canary *fetch.View) *rules.Loss {
	p := t.page
	if !r.inspects() || canary.Shape == nil || r.mayServePages(p) {
		return nil
	}
	t.shape.Add(canary.Shape, 0)
	changes := r.changedFields(p, &t.shape)
	if len(changes) == 0 {
		return nil
	}
	p.fields = changes
	return &rules.Loss{Symptom: classify.ChangedField, What: "has changed: " + r.describeFields(changes)}
}

// mayBeLoadingData reports whether a probe's loss is only null values and empty lists.
func (t *probe) mayBeLoadingData() bool {
	isLasting := func(c *donav1.ShapeChange) bool { return !shape.LacksData(c) }
	return t.loss.Symptom == classify.ChangedField && !slices.ContainsFunc(t.page.fields, isLasting)
}

// changedFields adds the page's reference to stable's shape, and returns the changes that are not accepted.
func (r *run) changedFields(p *page, canary *shape.Shape) (changes []*donav1.ShapeChange) {
	var client uint32
	if r.mayQuote(p) {
		client = shape.Anybody
	}
	p.stableShape.Add(p.Reference.Shape, client)
	for _, c := range shape.Compare(&p.stableShape, canary) {
		isField := c.Field != "" // package rules compares the whole document
		if isField && !shape.IsAccepted(r.accepted, c.ShapeChange, p.exactName()) {
			changes = append(changes, c.ShapeChange)
		}
	}
	return changes
}

func (r *run) describeFields(changes []*donav1.ShapeChange) string {
	return shape.DescribeAll(changes, r.canary.Name, r.stable.Name)
}

// mayServePages reports whether JSON may be meant for the site's own scripts, which change together
// with it. A path that is listed for a token is meant for programs, unless the browser has seen a page call it.
func (r *run) mayServePages(p *page) bool {
	header := r.stable.Settings.Login.GetHeader()
	hasToken := p.LoggedIn && header != "" && !strings.EqualFold(header, "Cookie")
	route := classify.Route(http.MethodGet, p.URL.Path)
	return slices.ContainsFunc(r.pages, func(other *page) bool {
		if other.Reference == nil || !other.Reference.HasScripts {
			return false
		}
		return !hasToken || other.Reference.Calls(route)
	})
}

// noteFields lists the changed fields of a page that has no loss.
func (r *run) noteFields(p *page, canary *fetch.View) {
	isPublic := p.isPublic() && !p.LoggedIn
	mayList := isPublic || r.inspects() || r.options.BothVersions
	if !mayList || p.Reference.Shape == nil || canary.Shape == nil {
		return
	}
	changes, lost := r.changedFields(p, canary.Shape), p.Reference.Outline.LostKeys(canary.Outline)
	if p.Crawled {
		p.stableShape = shape.Shape{} // there may be thousands
	}
	text := "has changed"
	if lost > 0 {
		text = "lacks " + report.Plural(lost, "JSON key") + " of " + r.stable.Name
	}
	if len(changes) > 0 {
		text += ": " + r.describeFields(changes) + r.whyFieldsPass(p)
	}
	if len(changes) > 0 || lost > 0 && !p.Crawled {
		r.note("%s %s", r.describeRequest(p, r.canary), text)
	}
}

func (r *run) whyFieldsPass(p *page) string {
	switch {
	case r.mayServePages(p):
		return "; the site's own scripts may have changed with it"
	case !r.inspects() && !p.Crawled:
		return "; with inspect, that is a difference"
	}
	return ""
}

// isExposed reports whether the canary returns JSON for an anonymous request that stable denies.
func (r *run) isExposed(p *page, stable, canary *fetch.View) bool {
	onlyErrors := canary.Outline.HasErrors && !canary.Outline.HasData // as GraphQL denies a request
	hasData := canary.Shape != nil && !onlyErrors && !canary.RequiresLogin()
	isDenied := !stable.Succeeded() && stable.RequiresLogin() && !p.LoggedIn
	return hasData && isDenied && !r.isAccepted(p, comparison.Exposed)
}

const servesAnybody = "returns JSON without credentials"

func (r *run) lostAuthentication(p *page, canary *fetch.View) *rules.Loss {
	if !r.inspects() || !r.isExposed(p, p.Reference, canary) {
		return nil
	}
	return &rules.Loss{Symptom: comparison.Exposed, What: servesAnybody, Stable: p.Reference.Describe()}
}

// isDenialReference reports whether a denial is what to expect of the canary. It is not if stable has
// banned the rehearsal, and so also denies a page that it has served.
func (r *run) isDenialReference(ctx context.Context, p *page, stable, canary *fetch.View) bool {
	if !r.isExposed(p, stable, canary) || p.Reference != nil && p.Reference.Succeeded() {
		return false
	}
	if !r.inspects() || p.Crawled {
		r.note("%s %s; it %s on %s", r.describeRequest(p, r.canary), servesAnybody, stable.Describe(), r.stable.Name)
		return false
	}
	served := r.stable.FirstServed[stable.Endpoint]
	return !stable.MayBeBan() || served == nil || !r.stable.View(ctx, stable.Endpoint, served).MayBeBan()
}
