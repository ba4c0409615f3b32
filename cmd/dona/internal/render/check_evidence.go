package render

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/checkoutput"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxOutputLine is how many characters of a line of output are shown.
const maxOutputLine = 500

var (
	// controlSequence matches colors, cursor movements and hyperlinks. Clean escapes all others.
	controlSequence = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\a\x1b]*(?:\a|\x1b\\)`)
	plainWord       = regexp.MustCompile(`^[\w.-]+$`)
)

// A FailedCheck is a check of a rollout that did not pass.
type FailedCheck struct {
	Rollout  *donav1.RolloutStatus
	Check    *donav1.AnalysisResult
	Evidence []byte
}

// IsScript reports whether the check has run a command.
func (f FailedCheck) IsScript() bool { return f.Check.GetProvider() == checkoutput.Provider }

// Lines shows the evidence, and after a script's breach how to run it on stable.
func (f FailedCheck) Lines() []string { return append(f.outputBlock(), f.advice(Clean)...) }

// Text returns an excerpt of the evidence as printable lines.
func (f FailedCheck) Text() (lines []string) {
	excerpt := checkoutput.Excerpt
	if f.IsScript() {
		excerpt = checkoutput.Tail
	}
	for _, line := range excerpt(f.Evidence) {
		lines = append(lines, plainText(line))
	}
	return lines
}

func (f FailedCheck) heading(quote func(string) string) string {
	if f.IsScript() {
		return "Output of " + quote(f.Check.GetName()) + ":"
	}
	return "Evidence of " + quote(f.Check.GetName()) + ":"
}

func (f FailedCheck) outputBlock() []string {
	output := f.output()
	if len(output) == 0 {
		return nil
	}
	return append([]string{"", f.heading(Clean)}, output...)
}

// markdownBlock is outputBlock as GitHub Flavored Markdown.
func (f FailedCheck) markdownBlock() []string {
	output := f.output()
	if len(output) == 0 {
		return nil
	}
	return slices.Concat([]string{"", f.heading(codeSpan), "", "```text"}, output, []string{"```"})
}

// commandSpan is codeSpan outside a table, where a pipe is harmless.
func commandSpan(text string) string {
	return "`" + strings.ReplaceAll(Clean(text), "`", "%60") + "`"
}

// output is empty if the check's detail has all of it. Each line has a prefix, so that it cannot
// close a code block or pass for a line of dona.
func (f FailedCheck) output() (lines []string) {
	text := f.Text()
	if len(text) == 1 && strings.Contains(f.Check.GetDetail(), strings.TrimSpace(text[0])) {
		return nil
	}
	for _, line := range text {
		lines = append(lines, strings.TrimRight("  | "+line, " "))
	}
	return lines
}

func plainText(line string) string {
	line = strings.TrimRight(controlSequence.ReplaceAllString(line, ""), "\r")
	line = line[strings.LastIndexByte(line, '\r')+1:] // the last state of a progress bar
	line = strings.ToValidUTF8(strings.ReplaceAll(line, "\t", "    "), "\uFFFD")
	if runes := []rune(line); len(runes) > maxOutputLine {
		line = string(runes[:maxOutputLine]) + "..."
	}
	return Clean(line)
}

func (f FailedCheck) advice(quote func(string) string) []string {
	rolledBack := f.Check.GetVerdict() == donav1.Verdict_VERDICT_BREACH && f.Rollout.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK
	if !rolledBack || !f.IsScript() {
		return nil
	}
	name, stable := f.Check.GetName(), f.Rollout.GetStableVariant()
	if !plainWord.MatchString(name) {
		name = "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	how := "repeat the command that started the rollout with " + quote("--dry-run --run "+name) + " and that version as the canary"
	if f.Rollout.GetAutomatic() {
		how = "run: " + quote(fmt.Sprintf("dona export %s | dona apply -f - --dry-run --run %s", f.Rollout.GetService(), name))
	}
	return []string{"", fmt.Sprintf("To see whether %s also fails this check, %s", quote(stable), how)}
}
