package comparecmd

import (
	"encoding/base64"
	"fmt"
	"html"
	"os"
	"path/filepath"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
)

// reportHead has a policy that lets the report load and run nothing.
const reportHead = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; img-src data:; style-src 'unsafe-inline'">
<title>dona compare</title>
<style>
  :root { color-scheme: light dark }
  body { max-width: 80rem; margin: 2rem auto; padding: 0 1rem; font: 16px/1.5 system-ui, sans-serif; overflow-wrap: anywhere }
  section { margin: 2rem 0; padding-left: 1rem; border-left: 4px solid #c33 }
  .pair { display: grid; grid-template-columns: 1fr 1fr; gap: 1rem }
  figure { margin: 0 }
  img { width: 100%; border: 1px solid #888 }
</style>
`

// checkReportPath fails before the comparison if the report could not be written after it.
func checkReportPath(path string) error {
	if path == "" {
		return nil
	}
	isDirectory := func(name string) bool {
		info, err := os.Stat(name)
		return err == nil && info.IsDir()
	}
	if isDirectory(path) || !isDirectory(filepath.Dir(path)) {
		return cliapp.Usagef("--report must name a file in a directory that exists, got %q", path)
	}
	return nil
}

// A document escapes every value that it formats.
type document struct{ strings.Builder }

func (d *document) add(markup string, values ...string) {
	var escaped []any
	for _, value := range values {
		escaped = append(escaped, html.EscapeString(value))
	}
	d.WriteString(fmt.Sprintf(markup, escaped...) + "\n")
}

func (d *document) addPicture(caption string, jpeg []byte) {
	d.add("<figure><figcaption>%s</figcaption>", caption)
	if jpeg == nil {
		d.add("<p>The browser could not show this page.</p>")
	} else {
		d.add(`<img alt="Screenshot" src="data:image/jpeg;base64,%s">`, base64.StdEncoding.EncodeToString(jpeg))
	}
	d.add("</figure>")
}

func (d *document) addList(title string, items []string) {
	if len(items) == 0 {
		return
	}
	d.add("<h2>%s</h2><ul>", title)
	for _, item := range items {
		d.add("<li>%s</li>", item)
	}
	d.add("</ul>")
}

func (r *result) writeReport(a *cliapp.App, path string) error {
	if path == "" {
		return nil
	}
	var d document
	d.WriteString(reportHead)
	d.add("<h1>%s</h1><p>Old: %s<br>New: %s</p>", r.summary(), r.Old, r.New)
	if r.Outcome != differs {
		d.add("<p>%s</p>", r.Detail)
	}
	for _, found := range r.Differences {
		d.add(`<section><h2>%s</h2><p>%s</p><div class="pair">`, found.Page, found.Reason)
		if found.Stable != nil {
			d.addPicture("Old", found.Stable)
			d.addPicture("New", found.Canary)
		}
		d.add("</div></section>")
	}
	d.addList("Entries for the accept list, if the differences are intended", r.Accept)
	d.addList("Notes", r.Notes)
	d.addList("Untested pages ("+strings.Join(r.Causes, ", ")+")", r.NotCompared)
	d.addList("Pages with an accepted difference", r.accepted)
	d.addList("Pages that work", r.unchanged())
	if err := os.WriteFile(path, []byte(d.String()), 0o644); err != nil {
		return a.FailAfterResultf("OUTPUT", "cannot write the report: %v", err)
	}
	a.Note("wrote " + path)
	return nil
}
