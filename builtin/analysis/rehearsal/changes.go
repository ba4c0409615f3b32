package rehearsal

import (
	"context"
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// recordChange notes a page that has lost much of its text. For a report, it also records the lines.
func (f *findings) recordChange(ctx context.Context, p *page, canary *fetch.View) {
	if !f.explorer.Explores && !f.options.BothVersions {
		return
	}
	stable := p.Reference
	before, after := rules.Texts(stable, canary)
	hasMoved := rules.HasMoved(stable, canary)
	remark := ""
	switch {
	case hasMoved && p.mayQuote():
		remark = canary.DescribeRedirect()
	case p.explanation != "":
		remark = p.explanation
	case 2*after.Length < before.Length && before.Length >= markup.MinText && !canary.IsShell():
		remark = fmt.Sprintf("shows %d bytes of text in place of %d", after.Length, before.Length)
		if !p.Crawled {
			f.ledger.notePage(p, ordinary, remark)
		}
	}
	if !f.options.BothVersions {
		return
	}
	rendered := stable.IsRendered() && canary.IsRendered()
	pairOf := func(stable, canary *fetch.View) report.Pair {
		pair := report.Pair{Partial: stable.IsPartial() || canary.IsPartial()}
		if p.mayQuote() && !hasMoved {
			pair.Stable, pair.Canary = f.linesOf(stable, rendered), f.linesOf(canary, rendered)
			pair.StableMeta, pair.CanaryMeta = f.metaOf(stable), f.metaOf(canary)
		}
		return pair
	}
	first := pairOf(stable, canary)
	p.hasChanged = f.changes.Compare(f.ledger.nameOf(p), remark, first, func() report.Pair {
		before, after := reload(ctx, f.stable, p, stable, rendered), reload(ctx, f.canary, p, canary, rendered)
		if before == stable && after == canary {
			return first
		}
		return pairOf(before, after)
	})
}

// reload returns the view of a second request, or the first if that fails.
func reload(ctx context.Context, v *fetch.Variant, p *page, first *fetch.View, rendered bool) *fetch.View {
	second := v.Reload(ctx, p.Target, first)
	if rendered {
		second = new(*second)
		second.Shown = nil
		v.Render(ctx, p.Target, second, first.Shown.VisibleText.Length/2)
	}
	if !second.IsHTML() || rendered && !second.IsRendered() {
		return first
	}
	return second
}

func (f *findings) linesOf(w *fetch.View, rendered bool) []string {
	all := w.Lines
	if rendered {
		all = w.Shown.Lines
	}
	lines := make([]string, len(all))
	for i, line := range all {
		lines[i] = f.normalize(line)
	}
	return lines
}

// metaOf always uses the markup, so that a page has the same links with and without the browser.
func (f *findings) metaOf(w *fetch.View) report.Meta {
	meta := report.Meta{Title: f.normalize(w.Title), NoIndex: w.NoIndex, Links: make([]report.Link, 0, len(w.References))}
	stableOrigin := f.site.Scheme + "://" + f.site.Host
	for _, r := range w.References {
		if !r.Kind.IsLink() {
			continue
		}
		target := r.Target
		if local, found := strings.CutPrefix(target, stableOrigin); found && strings.HasPrefix(local, "/") {
			target = local
		}
		target = safepath.WithoutSecrets(target)
		if r.Fragment != "" {
			target += "#" + r.Fragment
		}
		meta.Links = append(meta.Links, report.Link{Text: f.normalize(r.Text), Target: f.normalize(target)})
	}
	return meta
}

// normalize gives both versions the same host name, and removes the credentials that a page repeats.
func (f *findings) normalize(text string) string {
	if other := f.options.CanarySite; other != nil {
		text = strings.ReplaceAll(text, other.Host, f.site.Host)
	}
	return f.hideCredentials(text)
}

func (s *scope) hideCredentials(text string) string {
	for _, secret := range s.options.Credentials {
		text = strings.ReplaceAll(text, secret, "[hidden]")
	}
	return text
}
