package comparecmd

import (
	_ "embed"
	"encoding/base64"
	"fmt"
	"html"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
)

// These repeat a part of host/console/src, and a test keeps them equal.
var (
	//go:embed report.css
	styleSheet string
	//go:embed icon.svg
	icon []byte
)

// htmlHead has a policy that lets the report load and run nothing.
const htmlHead = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; img-src data:; style-src 'unsafe-inline'">
`

// htmlReport is a single file that includes its pictures.
type htmlReport struct{ strings.Builder }

func htmlText(o *overview) string {
	d := &htmlReport{}
	d.WriteString(htmlHead + "<style>\n" + styleSheet + "</style>\n")
	iconURL := "data:image/svg+xml;base64," + base64.StdEncoding.EncodeToString(icon)
	d.add(`<title>%s · dona compare</title><link rel="icon" href="%s">`, o.headline, iconURL)
	d.add(`<header class="top"><div><span class="brand"><img src="%s" alt="" width="28" height="28">Dodona</span>`, iconURL)
	d.add(`<span class="muted">Old <code>%s</code> New <code>%s</code></span></div></header><main>`, o.before, o.after)
	d.summary(o)
	for _, e := range o.entries {
		d.entry(e)
	}
	if len(o.accept) > 0 {
		d.list("Options that accept the differences, if they are intended", o.accept)
	}
	for _, l := range o.lists {
		d.list(l.heading, l.items)
	}
	if hasPictures(o.firstPage) {
		d.add(`<section class="card"><header><h2>The first page</h2></header><div class="body">`)
		d.pictures(o.firstPage)
		d.add("</div></section>")
	}
	d.coverage(o)
	d.add("</main>")
	return d.String()
}

// add escapes every value that it formats.
func (d *htmlReport) add(markup string, values ...string) {
	var escaped []any
	for _, value := range values {
		escaped = append(escaped, html.EscapeString(strings.ToValidUTF8(value, "\uFFFD")))
	}
	d.WriteString(fmt.Sprintf(markup, escaped...) + "\n")
}

func (d *htmlReport) summary(o *overview) {
	d.add(`<section class="cause %s"><h1>%s</h1>`, string(o.tone), o.headline)
	if o.cause != "" {
		d.add("<p>%s</p>", o.cause)
	}
	d.add(`<p>%s</p></section>`, o.coverage)
}

func (d *htmlReport) entry(e *entry) {
	d.add(`<section class="card"><header><span class="badge %s">%s</span><h2>%s</h2></header><div class="body">`,
		string(e.category.tone()), e.category.label(), e.title)
	for _, f := range e.facts {
		d.add(`<p class="fact %s">%s</p>`, string(f.tone), f.text)
	}
	if len(e.diff)+e.omitted > 0 {
		d.diff(e)
	}
	d.pictures(e.pictures)
	if len(e.pages) > 0 {
		d.fold("Pages with this change", e.pages)
	}
	d.add("</div></section>")
}

func (d *htmlReport) diff(e *entry) {
	elements := map[report.Op]string{report.Lost: "del", report.Added: "ins", report.Other: "b", report.Context: "span"}
	d.add(`<div class="diff" tabindex="0">`)
	for _, line := range e.diff {
		if line.middle == "" {
			d.add("<%s>%s</%[1]s>", elements[line.op], line.String())
		} else {
			d.add("<%s>%s %s<mark>%s</mark>%s</%[1]s>", elements[line.op], string(line.op), line.start, line.middle, line.end)
		}
	}
	if e.omitted > 0 {
		d.add("<span>  %s</span>", moreLines(e.omitted))
	}
	d.add("</div>")
}

func (d *htmlReport) list(heading string, items []string) {
	d.add(`<section class="card"><header><h2>%s</h2><span class="muted">%s</span></header>`, heading, strconv.Itoa(len(items)))
	d.items("list", items)
	d.add("</section>")
}

func (d *htmlReport) fold(summary string, items []string) {
	d.add("<details><summary>%s</summary>", summary)
	d.items("names", items)
	d.add("</details>")
}

func (d *htmlReport) items(class string, items []string) {
	d.add(`<ul class="%s">`, class)
	for _, item := range items {
		d.add("<li>%s</li>", item)
	}
	d.add("</ul>")
}

func (d *htmlReport) coverage(o *overview) {
	if len(o.working)+len(o.skipped) == 0 {
		return
	}
	d.add(`<section class="card"><header><h2>Other pages</h2></header><div class="body">`)
	if len(o.working) > 0 {
		d.fold(o.countWorking(), o.working)
	}
	for _, gap := range o.skipped {
		d.fold("Skipped "+gap.String(), examplesOf(gap, len(gap.Examples)))
	}
	d.add("</div></section>")
}

func (d *htmlReport) pictures(p report.Pictures) {
	if hasPictures(p) {
		d.add(`<div class="pictures">`)
		d.picture("Old", p.Stable)
		d.picture("New", p.Canary)
		d.add("</div>")
	}
}

func (d *htmlReport) picture(caption string, jpeg []byte) {
	d.add(`<figure><figcaption class="muted">%s</figcaption>`, caption)
	if jpeg == nil {
		d.add("<p>The browser could not show this page.</p>")
	} else {
		d.add(`<img alt="%s version of the page" src="data:image/jpeg;base64,%s">`, caption, base64.StdEncoding.EncodeToString(jpeg))
	}
	d.add("</figure>")
}
