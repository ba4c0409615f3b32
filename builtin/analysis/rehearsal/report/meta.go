package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Meta is what a page has besides its text.
type Meta struct {
	Title   string
	NoIndex bool
	Links   []Link // in document order, including those to other sites
}

// A Link has its visible text, and a target that is equal on both versions unless it has changed.
type Link struct{ Text, Target string }

// The kinds of Detail.
const (
	TitleChanged   = "title"
	NoIndexAdded   = "noindex-added"
	NoIndexRemoved = "noindex-removed"
	LinkChanged    = "link"
	LinkAdded      = "link-added"
	LinkRemoved    = "link-removed"
)

// A Detail is a change that a page's text does not show.
type Detail struct {
	Kind string `json:"kind"`
	Text string `json:"text"` // of a link
	Old  string `json:"old"`  // the title, or the link's target
	New  string `json:"new"`
}

func (d Detail) String() string {
	before, after := cmp.Or(d.Old, "(empty)"), cmp.Or(d.New, "(empty)")
	link := "link without text"
	if d.Text != "" {
		link = `link "` + d.Text + `"`
	}
	switch d.Kind {
	case TitleChanged:
		return fmt.Sprintf("title: %s → %s", before, after)
	case NoIndexAdded:
		return "noindex is new, so search engines will drop the page"
	case NoIndexRemoved:
		return "noindex is gone, so search engines may list the page"
	case LinkAdded:
		return fmt.Sprintf("%s: (no link) → %s", link, after)
	case LinkRemoved:
		return fmt.Sprintf("%s: %s → (no link)", link, before)
	}
	return fmt.Sprintf("%s: %s → %s", link, before, after)
}

// AffectsSearch reports whether search engines will list the page differently.
func (d Detail) AffectsSearch() bool {
	return d.Kind == TitleChanged || d.Kind == NoIndexAdded || d.Kind == NoIndexRemoved
}

// valueOf identifies a title, which has no text, or a link among the values that change by themselves.
func valueOf(text, value string) string { return text + "\x00" + value }

// values returns the result of valueOf for the title and each link.
func (m Meta) values() []string {
	values := []string{valueOf("", m.Title)}
	for _, link := range m.Links {
		values = append(values, valueOf(link.Text, link.Target))
	}
	return values
}

// details compares all but the text. A link that came or went with one of the changed lines is left out.
func (p Pair) details(changedLines []string) (details []Detail) {
	before, after := p.StableMeta, p.CanaryMeta
	switch {
	case after.NoIndex && !before.NoIndex:
		details = append(details, Detail{Kind: NoIndexAdded})
	case before.NoIndex && !after.NoIndex:
		details = append(details, Detail{Kind: NoIndexRemoved})
	}
	if before.Title != after.Title {
		details = append(details, Detail{Kind: TitleChanged, Old: before.Title, New: after.Title})
	}
	if slices.Equal(before.Links, after.Links) {
		return details
	}
	changed, unpaired := pairLinks(linksOnlyIn(before.Links, after.Links), linksOnlyIn(after.Links, before.Links))
	// Many links get HTTPS at the same time, which would hide another change.
	details = append(details, slices.DeleteFunc(slices.Clone(changed), gainsHTTPS)...)
	details = append(details, slices.DeleteFunc(changed, func(d Detail) bool { return !gainsHTTPS(d) })...)
	if p.Partial {
		return details
	}
	changedText := strings.Join(changedLines, " ")
	for _, d := range unpaired[:min(len(unpaired), maxChangedLines)] {
		if changedText == "" || !strings.Contains(changedText, d.Text) {
			details = append(details, d)
		}
	}
	return details
}

// gainsHTTPS includes a link that has become local by that.
func gainsHTTPS(d Detail) bool {
	rest, isPlain := strings.CutPrefix(d.Old, "http://")
	_, path, _ := strings.Cut(rest, "/")
	return isPlain && (d.New == "https://"+rest || d.New == "/"+path)
}

// linksOnlyIn removes one link for each equal one in another list.
func linksOnlyIn(links, other []Link) (rest []Link) {
	counts := make(map[Link]int, len(other))
	for _, link := range other {
		counts[link]++
	}
	for _, link := range links {
		counts[link]--
		if counts[link] < 0 {
			rest = append(rest, link)
		}
	}
	return rest
}

// pairLinks matches lost and added links by their text. A link that keeps its target is no change.
func pairLinks(lost, added []Link) (changed, unpaired []Detail) {
	targets := map[string][]string{} // of the added links that have no match yet, by text
	balance := map[string]int{}      // added minus lost links, by target
	for _, link := range added {
		targets[link.Text] = append(targets[link.Text], link.Target)
		balance[link.Target]++
	}
	for _, link := range lost {
		balance[link.Target]--
	}
	for _, link := range lost {
		if rest := targets[link.Text]; len(rest) > 0 {
			changed = append(changed, Detail{Kind: LinkChanged, Text: link.Text, Old: link.Target, New: rest[0]})
			targets[link.Text] = rest[1:]
		} else if balance[link.Target] < 0 {
			unpaired = append(unpaired, Detail{Kind: LinkRemoved, Text: link.Text, Old: link.Target})
		}
	}
	for _, link := range added {
		for _, target := range targets[link.Text] {
			if balance[target] > 0 {
				unpaired = append(unpaired, Detail{Kind: LinkAdded, Text: link.Text, New: target})
			}
		}
		delete(targets, link.Text)
	}
	return changed, unpaired
}
