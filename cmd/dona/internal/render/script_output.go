package render

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/checkoutput"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxOutputLine is how many characters of a line of output are shown.
const maxOutputLine = 500

var (
	// controlSequence matches colors, cursor movements and hyperlinks. Clean escapes all others.
	controlSequence = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\a\x1b]*(?:\a|\x1b\\)`)
	plainWord       = regexp.MustCompile(`^[\w.-]+$`)
)

// A FailedScript is a check of a rollout whose command did not pass.
type FailedScript struct {
	Rollout  *donav1.RolloutStatus
	Check    *donav1.AnalysisResult
	Evidence []byte
}

// Lines shows the end of the output, and after a breach how to run the script on stable.
func (f FailedScript) Lines() (lines []string) {
	if output := f.output(); len(output) > 0 {
		lines = append([]string{"", "Output of " + Clean(f.Check.GetName()) + ":"}, output...)
	}
	return append(lines, f.advice(Clean)...)
}

// Markdown is Lines as GitHub Flavored Markdown.
func (f FailedScript) Markdown() (lines []string) {
	if output := f.output(); len(output) > 0 {
		lines = slices.Concat([]string{"Output of " + codeSpan(f.Check.GetName()) + ":", "", "```text"}, output, []string{"```"})
	}
	return slices.Concat(lines, f.advice(commandSpan), []string{""})
}

// commandSpan is codeSpan outside a table, where a pipe is harmless.
func commandSpan(text string) string {
	return "`" + strings.ReplaceAll(Clean(text), "`", "%60") + "`"
}

// output is empty if the check's detail has all of it. Each line has a prefix, so that it cannot
// close a code block or pass for a line of dona.
func (f FailedScript) output() (lines []string) {
	tail := checkoutput.Tail(f.Evidence)
	if len(tail) == 1 && strings.Contains(f.Check.GetDetail(), strings.TrimSpace(tail[0])) {
		return nil
	}
	for _, line := range tail {
		lines = append(lines, strings.TrimRight("  | "+plainText(line), " "))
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

func (f FailedScript) advice(quote func(string) string) []string {
	if f.Check.GetVerdict() != donav1.Verdict_VERDICT_BREACH || f.Rollout.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK {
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
