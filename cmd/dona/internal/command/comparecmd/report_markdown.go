package comparecmd

import (
	"html"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

const (
	// maxMarkdown is below the size limit of a comment on GitHub, in bytes.
	maxMarkdown   = 60_000
	markdownItems = 50 // of one list
	markdownLines = 10
)

// markdown puts all text from a page into code spans and blocks, where it cannot become a link, an
// image or a mention.
type markdown struct {
	strings.Builder
	isFull bool
}

func (d *markdown) add(block string) {
	switch {
	case d.isFull:
	case d.Len()+len(block) > maxMarkdown:
		d.isFull = true
		d.WriteString("The rest is too long for a comment. The HTML report of `--report` has everything.\n")
	default:
		d.WriteString(block + "\n\n")
	}
}

// fenceFor returns more backticks than a text has in a row.
func fenceFor(text, fence string) string {
	for strings.Contains(text, fence) {
		fence += "`"
	}
	return fence
}

func codeSpan(text string) string {
	text = render.Clean(text)
	fence := fenceFor(text, "`")
	if len(fence) > 1 {
		text = " " + text + " "
	}
	return fence + text + fence
}

func bullets(items []string) string {
	var lines []string
	for _, item := range shorten(items, markdownItems) {
		lines = append(lines, "- "+codeSpan(item))
	}
	return strings.Join(lines, "\n")
}

func (d *markdown) title(text, before, after string) {
	d.add("## " + text)
	d.add("Old: " + codeSpan(before) + ". New: " + codeSpan(after) + ".")
}

func (d *markdown) heading(text string) { d.add("### " + text) }

func (d *markdown) paragraph(text string) { d.add(text) }

func (d *markdown) list(items []string) { d.add(bullets(items)) }

func (d *markdown) fold(summary string, items []string) {
	d.add("<details><summary>" + html.EscapeString(summary) + "</summary>\n\n" + bullets(items) + "\n\n</details>")
}

func (d *markdown) difference(found report.Difference) { d.list([]string{found.Reason}) }

func (d *markdown) change(c report.Change) {
	d.add("#### " + codeSpan(titleOf(c)))
	var diff strings.Builder
	for _, line := range linesOf(c, markdownLines) {
		diff.WriteString(render.Clean(line) + "\n")
	}
	if diff.Len() > 0 {
		fence := fenceFor(diff.String(), "```")
		d.add(fence + "diff\n" + diff.String() + fence)
	}
}

func (*markdown) firstPage(report.Pictures) {}
