package comparecmd

import (
	"encoding/base64"
	"fmt"
	"html"
	"math"
	"strings"

	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

// htmlHead has a policy that lets the report load and run nothing.
const htmlHead = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; img-src data:; style-src 'unsafe-inline'">
<title>dona compare</title>
<style>
  :root { color-scheme: light dark }
  body { max-width: 80rem; margin: 2rem auto; padding: 0 1rem; font: 16px/1.5 system-ui, sans-serif; overflow-wrap: anywhere }
  section { margin: 1.5rem 0; padding-left: 1rem; border-left: 4px solid #888 }
  section.fails { border-color: #c33 }
  h3 { margin: 0 0 .5rem }
  summary { cursor: pointer }
  .lines { max-height: 20rem; overflow: auto; font: 14px/1.5 ui-monospace, monospace }
  .lines > * { display: block; padding: 0 .5rem; text-decoration: none }
  del { background: #e332 }
  ins { background: #2a42 }
  .pair { display: grid; grid-template-columns: 1fr 1fr; gap: 1rem; margin: .5rem 0 }
  figure { margin: 0 }
  img { width: 100%; border: 1px solid #888 }
</style>
`

// htmlReport is a single file that includes its pictures.
type htmlReport struct{ strings.Builder }

func newHTML() *htmlReport {
	d := &htmlReport{}
	d.WriteString(htmlHead)
	return d
}

// add escapes every value that it formats.
func (d *htmlReport) add(markup string, values ...string) {
	var escaped []any
	for _, value := range values {
		escaped = append(escaped, html.EscapeString(value))
	}
	d.WriteString(fmt.Sprintf(markup, escaped...) + "\n")
}

func (d *htmlReport) title(text, before, after string) {
	d.add("<h1>%s</h1><p>Old: %s<br>New: %s</p>", text, before, after)
}

func (d *htmlReport) heading(text string) { d.add("<h2>%s</h2>", text) }

func (d *htmlReport) paragraph(text string) { d.add("<p>%s</p>", text) }

func (d *htmlReport) list(items []string) {
	d.add("<ul>")
	for _, item := range items {
		d.add("<li>%s</li>", item)
	}
	d.add("</ul>")
}

func (d *htmlReport) fold(summary string, items []string) {
	d.add("<details><summary>%s</summary>", summary)
	d.list(items)
	d.add("</details>")
}

func (d *htmlReport) difference(found report.Difference) {
	d.add(`<section class="fails"><h3>%s</h3><p>%s</p>`, found.Page, found.Reason)
	d.pictures(found.Pictures)
	d.add("</section>")
}

func (d *htmlReport) change(c report.Change) {
	d.add(`<section><h3>%s</h3><div class="lines">`, titleOf(c))
	for _, line := range linesOf(c, math.MaxInt) {
		switch line[0] {
		case '-':
			d.add("<del>%s</del>", line)
		case '+':
			d.add("<ins>%s</ins>", line)
		default:
			d.add("<i>%s</i>", line)
		}
	}
	d.add("</div>")
	if len(c.Pages) > 1 {
		d.fold("Pages with this change", c.Pages)
	}
	d.pictures(c.Pictures)
	d.add("</section>")
}

func (d *htmlReport) firstPage(p report.Pictures) {
	if p.Stable != nil || p.Canary != nil {
		d.heading("The first page")
		d.pictures(p)
	}
}

func (d *htmlReport) pictures(p report.Pictures) {
	if p.Stable != nil || p.Canary != nil {
		d.add(`<div class="pair">`)
		d.picture("Old", p.Stable)
		d.picture("New", p.Canary)
		d.add("</div>")
	}
}

func (d *htmlReport) picture(caption string, jpeg []byte) {
	d.add("<figure><figcaption>%s</figcaption>", caption)
	if jpeg == nil {
		d.add("<p>The browser could not show this page.</p>")
	} else {
		d.add(`<img alt="Screenshot" src="data:image/jpeg;base64,%s">`, base64.StdEncoding.EncodeToString(jpeg))
	}
	d.add("</figure>")
}
