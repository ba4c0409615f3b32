// Package transcript turns a page of the manual into a script, and compares the script's output
// with what the page shows. The package tests in .ci/dist are another module, and have a symbolic
// link to this file, so it imports only the standard library.
//
// Every command in a block of type sh must succeed, unless its comment says otherwise:
//
//	# exits 1                        the command must exit with that code
//	# prints TEXT                    its output must contain TEXT; "and exits 1" may follow
//	# repeat until it shows "TEXT"   the script waits for TEXT, and then runs the command once more
//
// On a terminal, a block of type text that directly follows must be their whole output. There,
// "..." stands for any text. Spacing, times, IDs and counts of traffic may differ.
package transcript

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

const (
	commandMarker = "<checked>"
	blockMarker   = "<shown>"

	// columns is the width of the terminal on which a script runs.
	columns = 100
)

var (
	block         = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n?(?:\n```text\n(.*?)^```)?")
	printsComment = regexp.MustCompile(`# prints (.+?)(?: and exits 1)?\n`)
	exitsComment  = regexp.MustCompile(`# (?:prints .+ and )?exits 1\n`)
	repeatComment = regexp.MustCompile(`^(.+?) +# repeat until it shows (".+")\n`)
	control       = regexp.MustCompile(`\r|\x1b\[\d*[A-Za-z]`)
)

// varying lists what differs between runs, in the order of its replacement.
var varying = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`\br[0-9a-z]{24}\b|\b[0-9a-f]{12}\b|\bpx-[0-9a-z]{24}\b`), "ID"},
	{regexp.MustCompile(`(\d{4}[-/]\d\d[-/]\d\d[T ])?\d\d:\d\d(:[\d.]+)?Z?`), "TIME"},
	{regexp.MustCompile(`\b(\d+ min )?[\d.]+ (s|min)\b|\b(\d+m)?\d+s\b`), "DURATION"},
	{regexp.MustCompile(`\b(requests|visitors) \d+ \d+`), "$1 N N"},
	{regexp.MustCompile(`, in a sample\b`), ""},
	{regexp.MustCompile(`\b(\d+ of )?\d+ (request|user|visitor)s?\b`), "N ${2}s"},
	{regexp.MustCompile(`\b\d+ (recorded )?calls?\b`), "N calls"},
	{regexp.MustCompile(`\b\d+ left it\b`), "N left it"},
	{regexp.MustCompile(`\b\d+ [A-Z][a-z]{2} \d{4} TIME`), "TIME"},
	{regexp.MustCompile(`\b(0 of|affected:) \d+`), "$1 N"},
	// On a busy machine, a plugin can miss the deadline of its start, and is started again.
	{regexp.MustCompile(`\b(ready \S+ file) \d+ \d+ \d+`), "$1 PID STARTS EXITS"},
}

// A Transcript has the commands of a page, and the output that it promises.
type Transcript struct {
	Script string // for bash -e

	printed []string
	shown   []shownBlock
}

type shownBlock struct{ commands, output string }

// Parse fails if the page promises no output, because its test would then check almost nothing.
func Parse(page string, onTerminal bool) (*Transcript, error) {
	t := &Transcript{}
	for _, match := range block.FindAllStringSubmatch(page, -1) {
		commands, output := match[1], match[2]
		var script strings.Builder
		for line := range strings.Lines(strings.ReplaceAll(commands, "\\\n", "")) {
			script.WriteString(t.command(line))
		}
		if output == "" || !onTerminal {
			t.Script += script.String()
			continue
		}
		t.Script += marked(blockMarker, script.String())
		t.shown = append(t.shown, shownBlock{commands, output})
	}
	if len(t.printed)+len(t.shown) == 0 {
		return nil, errors.New("no command has an expected output")
	}
	return t, nil
}

func marked(marker, script string) string {
	echo := "echo '" + marker + "'\n"
	return echo + script + echo
}

// command returns the script for one line of a block.
func (t *Transcript) command(line string) string {
	script := line
	if m := repeatComment.FindStringSubmatch(line); m != nil {
		script = fmt.Sprintf("for _ in {1..180}; do [[ $(%s 2>&1 | tr -s ' ') != *%s* ]] || break; sleep 1; done\n%s", m[1], m[2], line)
	}
	if exitsComment.MatchString(line) {
		script = "set +e\n" + script + "[ $? = 1 ] || exit 1; set -e\n"
	}
	if m := printsComment.FindStringSubmatch(line); m != nil {
		script = marked(commandMarker, script)
		t.printed = append(t.printed, m[1])
	}
	return script
}

// Command returns a shell command that runs the script from a file. If the page shows output, the
// script gets a terminal. Its jobs are then in another session, so it has to stop them itself.
func (t *Transcript) Command(file string) string {
	if len(t.shown) == 0 {
		return "bash -e " + file
	}
	const stopJobs = `trap "kill \$(jobs -pr) 2>/dev/null || true" EXIT`
	return fmt.Sprintf(`env SHELL=/bin/bash TERM=xterm NO_COLOR=1 script -qec 'stty cols %d rows 50; %s; set -e; . ./%s' /dev/null </dev/null`, columns, stopJobs, file)
}

// Check compares the output of Command with the page.
func (t *Transcript) Check(output string) error {
	var problems []error
	screen := Screen(output)
	for i, want := range t.printed {
		if got := between(screen, commandMarker, i); !strings.Contains(got, want) {
			problems = append(problems, fmt.Errorf("the page promises %q, but the command printed:%s", want, got))
		}
	}
	for i, want := range t.shown {
		if got := between(screen, blockMarker, i); !matches(want.output, got) {
			problems = append(problems, fmt.Errorf("after\n%sthe page shows:\n%sbut the terminal has:%s", want.commands, want.output, got))
		}
	}
	return errors.Join(problems...)
}

// between returns the text within the nth pair of markers, or "" if the script stopped before it.
func between(output, marker string, n int) string {
	parts := strings.Split(output, marker)
	if 2*n+1 >= len(parts) {
		return ""
	}
	return parts[2*n+1]
}

func matches(shown, got string) bool {
	parts := strings.Split(normalize(shown), "...")
	for i, part := range parts {
		parts[i] = regexp.QuoteMeta(strings.TrimSpace(part))
	}
	return regexp.MustCompile("^" + strings.Join(parts, ".*") + "$").MatchString(normalize(got))
}

// normalize also joins the lines, because a longer count can wrap a sentence elsewhere.
func normalize(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	for _, v := range varying {
		text = v.pattern.ReplaceAllString(text, v.replacement)
	}
	return text
}

// Screen returns what remains on the terminal after the output of Command. It assumes that a
// program which moves the cursor back replaces everything from there on, as dona does.
// A line that the terminal wrapped is returned as one line.
func Screen(output string) string {
	output = strings.ReplaceAll(output, "\r\n", "\n")
	texts := control.Split(output, -1)
	screen := texts[0]
	for i, code := range control.FindAllString(output, -1) {
		switch {
		case code == "\r":
			screen = withoutLastRow(screen)
		case strings.HasSuffix(code, "A"): // cursor up
			screen = withoutLastRow(screen)
			for range rowsMoved(code) {
				screen = withoutLastRow(strings.TrimSuffix(screen, "\n"))
			}
		case strings.HasSuffix(code, "B"): // cursor down
			screen += strings.Repeat("\n", rowsMoved(code))
		}
		screen += texts[i+1]
	}
	return screen
}

// rowsMoved returns the count in a sequence that moves the cursor up or down.
func rowsMoved(code string) int {
	rows, _ := strconv.Atoi(code[2 : len(code)-1]) // the default is 1
	return max(rows, 1)
}

// withoutLastRow removes the text in the cursor's row. A line that is wider than the terminal
// covers several rows, and keeps the others. Every character counts as one column.
func withoutLastRow(screen string) string {
	start := strings.LastIndex(screen, "\n") + 1
	line := []rune(screen[start:])
	rowsAbove := max(len(line)-1, 0) / columns
	return screen[:start] + string(line[:rowsAbove*columns])
}
