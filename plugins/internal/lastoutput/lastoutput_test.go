package lastoutput

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const goPanic = `starting
panic: no licence
	see the manual

goroutine 1 [running]:
panic({0x4a1b20?, 0x4e8d10?})
	/usr/local/go/src/runtime/panic.go:783 +0x132
main.load(...)
	/src/check/config.go:12
main.main()
	/src/check/main.go:5 +0x25
`

func add(t *Tracker, text string) {
	for line := range strings.SplitSeq(text, "\n") {
		t.Add(line)
	}
}

func TestCause(t *testing.T) {
	for output, want := range map[string]string{
		"":      "",
		goPanic: "panic: no licence see the manual (at config.go:12)",
		goPanic + strings.Repeat("goroutine 2 [select]:\n", 5000): "panic: no licence see the manual (at config.go:12)",
		goPanic + `{"@message":"recovered"}` + "\nbye":            "bye",
		"Error: unknown flag\nUsage: check":                       "Usage: check (after: Error: unknown flag)",
		"Error: retrying\n    at f (/a/main.js:1:1)\ngiving up":   "giving up (after: Error: retrying | at f (/a/main.js:1:1))",
		"1\n2\n3\n4\n5": "5 (after: 2 | 3 | 4)",
	} {
		var tracker Tracker
		add(&tracker, output)
		if got := tracker.Cause().String(); got != want {
			t.Errorf("%.60q: got %q, want %q", output, got, want)
		}
	}
}

func TestAnOldTraceIsNotTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		add(&tracker, goPanic)
		time.Sleep(time.Minute)
		add(&tracker, "out of disk space")
		if got := tracker.Cause().String(); got != "out of disk space" {
			t.Errorf("got %q", got)
		}
	})
}
