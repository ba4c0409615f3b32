package rehearsal

import (
	"fmt"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
)

// The limits of a whole site.
const (
	maxAnchorLinks = 50_000
	maxAnchors     = 2_000_000
	maxDeadAnchors = 500
)

type anchorLink struct{ target, anchor string }

type anchorUse struct {
	anchorLink
	fragment string // the decoded anchor
	from     *page  // on the canary
	source   string
	versions discover.Versions
}

type pageAnchors struct{ stable, canary markup.Anchors }

// An anchorCheck finds the links whose fragment the canary's page lacks, unless stable has the same fault.
type anchorCheck struct {
	frontier *discover.Frontier
	pages    map[string]pageAnchors // by the frontier's identity
	anchors  int
	links    map[anchorLink]*anchorUse
	order    []*anchorUse
	dead     []report.DeadLink
}

func newAnchorCheck(frontier *discover.Frontier) *anchorCheck {
	return &anchorCheck{frontier: frontier, pages: map[string]pageAnchors{}, links: map[anchorLink]*anchorUse{}}
}

// add records the anchors and the links of a page that was requested from both versions.
func (c *anchorCheck) add(p *page, name string, canary *fetch.View) {
	stable := p.Reference
	own := pageAnchors{stable.Anchors, canary.Anchors}
	isWhole := !canary.Incomplete && !canary.Truncated
	isKnown := isWhole && canary.IsHTML() && !canary.IsShell()
	if isKnown && !stable.IsShortened && c.anchors < maxAnchors {
		c.pages[c.frontier.Identity(p.URL)] = own
		c.anchors += len(own.stable) + len(own.canary)
	}
	if stable.IsCopy {
		c.addLinks(p, name, canary, discover.Stable|discover.Canary)
	} else if !stable.IsShortened {
		c.addLinks(p, name, stable, discover.Stable)
		c.addLinks(p, name, canary, discover.Canary)
	}
}

func (c *anchorCheck) addLinks(p *page, name string, w *fetch.View, versions discover.Versions) {
	own := w.URL.RequestURI()
	for _, r := range w.References {
		if r.Kind != markup.Link || !r.IsLocal() || !markup.NamesAnchor(r.Fragment) {
			continue
		}
		link := anchorLink{r.Target, r.Anchor}
		if r.Target == own { // most are, and work
			if w.Anchors.Has(r.Anchor) {
				continue
			}
			link.target = p.URL.RequestURI()
		}
		use := c.links[link]
		if use == nil && len(c.order) < maxAnchorLinks {
			use = &anchorUse{anchorLink: link, fragment: r.Fragment}
			c.links[link], c.order = use, append(c.order, use)
		}
		if use == nil {
			continue
		}
		if use.from == nil && versions&discover.Canary != 0 {
			use.from, use.source = p, name
		}
		use.versions |= versions
	}
}

func (c *anchorCheck) finish() {
	for _, use := range c.order {
		if use.from == nil || len(c.dead) == maxDeadAnchors {
			continue
		}
		target := markup.Reference{Target: use.target}.URL(use.from.URL)
		if target == nil {
			continue
		}
		anchors, isKnown := c.pages[c.frontier.Identity(target)]
		wasDead := use.versions&discover.Stable != 0 && !anchors.stable.Has(use.anchor)
		if isKnown && !wasDead && !anchors.canary.Has(use.anchor) {
			name := fmt.Sprintf("%.120s#%.120s", safepath.WithoutSecrets(use.target), rules.Printable(use.fragment))
			c.dead = append(c.dead, report.DeadLink{Page: use.source, Link: name, Reason: "has no such anchor"})
		}
	}
}
