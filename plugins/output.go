package plugins

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"sort"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/plugins/internal/lastoutput"
	"github.com/dodona-project/dodona/plugins/runner"
)

// Limits of a plugin's output. What is over them is read and dropped, so that a
// plugin never blocks on its pipe and never fills the host's log.
const (
	linesPerSecond = 200
	linesBurst     = 1000
	keptLines      = 40      // last lines kept for errors and crash records
	keptBytes      = 8 << 10 // of each the end, all together
	maxLogFields   = 16
	maxFieldLen    = 1 << 10
	maxStackLen    = 6 << 10
	maxCauseLen    = 300
	maxKeptLen     = 2 << 10
	maxKeptStdout  = 256
)

// output takes the lines a process writes, logs them and keeps the last ones.
// It never trusts a line: it is text that happens to look like JSON at times.
type output struct {
	logger  hclog.Logger
	mask    *mask
	dropped func(lines int)

	mu     sync.Mutex
	last   []kept
	limit  *rate.Limiter
	missed int
	errors lastoutput.Tracker // of stderr; a stack trace can be longer than what is kept
}

func newOutput(logger hclog.Logger, secrets map[string]string, dropped func(int)) *output {
	return &output{logger: logger, mask: newMask(secrets), dropped: dropped, limit: rate.NewLimiter(linesPerSecond, linesBurst)}
}

// kept is one of the last lines.
type kept struct {
	text   string
	stdout bool
}

func (o *output) stderr(raw []byte) { o.line(raw, false) }
func (o *output) stdout(raw []byte) { o.line(raw, true) }

// line takes one line; it does not keep the slice.
func (o *output) line(raw []byte, stdout bool) {
	hide := o.hiding(raw)
	text := hide(printable(string(raw)))
	o.mu.Lock()
	// What is printed is rarely why a process dies: it must not push out what is.
	keep := maxKeptLen
	if stdout {
		keep = maxKeptStdout
	}
	o.keep(kept{clip(text, keep), stdout})
	missed, ok := o.admit(time.Now())
	o.mu.Unlock()
	if !ok {
		o.dropped(1)
		return
	}
	if missed > 0 {
		o.logger.Warn("plugin log rate limit exceeded; lines were dropped", "lines", missed)
	}
	level, msg, fields := parseLine(raw, hide)
	o.logger.Log(level, msg, fields...)
}

// hiding returns what takes the secrets out of texts of a line.
func (o *output) hiding(raw []byte) func(string) string {
	cut := len(raw) >= runner.MaxLineLen
	return func(s string) string { return o.mask.replace(s, cut) }
}

// keep adds to the last lines; the caller holds mu.
func (o *output) keep(k kept) {
	if !k.stdout {
		o.errors.Add(k.text)
	}
	o.last = append(o.last, k)
	size := 0
	for _, l := range o.last {
		size += len(l.text)
	}
	for len(o.last) > 1 && (len(o.last) > keptLines || size > keptBytes) {
		size -= len(o.last[0].text)
		o.last = o.last[1:]
	}
}

// admit says whether one more line may be logged, and how many were not since
// the last that was; the caller holds mu.
func (o *output) admit(now time.Time) (missed int, ok bool) {
	if !o.limit.AllowN(now, 1) {
		o.missed++
		return 0, false
	}
	missed, o.missed = o.missed, 0
	return missed, true
}

// words returns the last lines, for errors.
func (o *output) words() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	lines := make([]string, len(o.last))
	for i, l := range o.last {
		lines[i] = l.text
	}
	return strings.Join(lines, "\n")
}

// digest identifies the last lines without telling them; empty without any.
func (o *output) digest() string {
	w := o.words()
	if w == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(w))
	return hex.EncodeToString(sum[:])
}

// cause returns the best explanation of why a process exited: the error of a stack trace, else
// the last line of stderr, else that of stdout.
func (o *output) cause() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	best, structured := o.errors.LogLine()
	if best != "" && !structured {
		return o.errors.Cause().String()
	}
	for _, l := range o.last {
		if !structured && strings.TrimSpace(l.text) != "" {
			best = l.text
		}
	}
	_, msg, fields := parseLine([]byte(best), o.hiding([]byte(best)))
	for i := 0; i+1 < len(fields); i += 2 {
		if fields[i] == "error" {
			msg += ": " + fields[i+1].(string)
		}
	}
	return clip(msg, maxCauseLen)
}

// hostFields are what the host says of a line. A plugin that says the same word
// must not be taken for the host, or for another plugin.
var hostFields = map[string]bool{"kind": true, "plugin": true, "version": true, "generation": true, "pid": true}

// parseLine reads a line of hclog's JSON if it is one, and otherwise takes it
// as it is. Every field may have any type: what is not text is written as JSON.
// Time and name are the host's own, a level counts only if it is one.
// hide takes secrets out of each text before it is cut to its length.
func parseLine(raw []byte, hide func(string) string) (hclog.Level, string, []any) {
	plain := func() (hclog.Level, string, []any) { return hclog.Info, hide(printable(string(raw))), nil }
	if len(raw) == 0 || raw[0] != '{' {
		return plain()
	}
	var m map[string]any
	if err := json.Unmarshal(raw, &m); err != nil {
		return plain()
	}
	msg, ok := m["@message"].(string)
	if !ok {
		return plain()
	}
	level := hclog.Info
	if s, ok := m["@level"].(string); ok {
		if l := hclog.LevelFromString(s); l >= hclog.Trace && l <= hclog.Error {
			level = l
		}
	}
	keys := make([]string, 0, len(m))
	for k := range m {
		if !strings.HasPrefix(k, "@") {
			keys = append(keys, k)
		}
	}
	sort.Strings(keys)
	var fields []any
	for _, k := range keys[:min(len(keys), maxLogFields)] {
		name := k
		if hostFields[k] {
			name = "said_" + k
		}
		most := maxFieldLen
		if k == "stack" {
			most = maxStackLen
		}
		fields = append(fields, clip(hide(printable(name)), 64), clip(hide(fieldText(m[k])), most))
	}
	return level, hide(printable(msg)), fields
}

func fieldText(v any) string {
	if s, ok := v.(string); ok {
		return printable(s)
	}
	text, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	return printable(string(text))
}

// colorCode matches the escape sequences that only set a terminal's color or style.
var colorCode = regexp.MustCompile(`\x1b\[[0-9;:]*m`)

// printable removes colors, and escapes what could move a terminal's cursor or forge a line.
// A tab stays.
func printable(s string) string {
	clean := true
	for _, r := range s {
		if r == utf8.RuneError || (r != '\t' && !unicode.IsPrint(r)) {
			clean = false
			break
		}
	}
	if clean {
		return s
	}
	s = colorCode.ReplaceAllLiteralString(s, "")
	var b strings.Builder
	for i := 0; i < len(s); {
		r, n := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case r != '\t' && !unicode.IsPrint(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
		i += n
	}
	return b.String()
}
