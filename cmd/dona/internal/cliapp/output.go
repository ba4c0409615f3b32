package cliapp

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
)

// SetStreams connects a command tree to the App's streams. Finish reports a failed write of
// help text, which cobra ignores.
func (a *App) SetStreams(root *cobra.Command) {
	root.SetIn(a.Stdin)
	root.SetOut(recordingWriter{a})
	root.SetErr(a.Stderr)
}

// PrintLines writes human-readable lines to stdout.
func (a *App) PrintLines(lines ...string) error {
	if len(lines) == 0 {
		return nil
	}
	a.wrote = true
	_, err := a.Stdout.Write([]byte(strings.Join(lines, "\n") + "\n"))
	return OutputError(err)
}

// PrintProto writes m as one line of JSON, with the field names of the .proto file.
func (a *App) PrintProto(m proto.Message) error {
	raw, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		return Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
	}
	return a.PrintRawJSON(raw)
}

// PrintJSON writes v, which is not a protobuf message, as one line of JSON.
func (a *App) PrintJSON(v any) error {
	raw, err := json.Marshal(v)
	if err != nil {
		return Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
	}
	return a.PrintRawJSON(raw)
}

// PrintRawJSON writes JSON on one line. protojson varies its whitespace on purpose, and
// --watch promises one object per line.
func (a *App) PrintRawJSON(raw []byte) error {
	var b bytes.Buffer
	if err := json.Compact(&b, raw); err != nil {
		return Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
	}
	return a.PrintLines(b.String())
}

// Print writes m with --json, and otherwise the lines that text returns.
func (a *App) Print(m proto.Message, text func() []string) error {
	if a.JSON {
		return a.PrintProto(m)
	}
	return a.PrintLines(text()...)
}

// PrintResult writes object with --json, and otherwise lines.
func (a *App) PrintResult(object any, lines ...string) error {
	if a.JSON {
		return a.PrintJSON(object)
	}
	return a.PrintLines(lines...)
}

// ListOr formats a list, or returns the message empty if it has no items.
func ListOr[T any](items []T, format func([]T) []string, empty string) []string {
	if len(items) == 0 {
		return []string{empty}
	}
	return format(items)
}

// Warnf writes a warning to stderr.
func (a *App) Warnf(format string, args ...any) {
	fmt.Fprintln(a.Stderr, "dona: warning:", render.Clean(fmt.Sprintf(format, args...)))
}

func (a *App) writeError(f *Error) {
	type body struct {
		Code    string `json:"code"`
		Message string `json:"message"`
		Exit    int    `json:"exit"`
		Seq     uint64 `json:"seq,omitempty"`
		Cause   string `json:"cause,omitempty"`
	}
	// If stdout cannot be written, the error still goes to stderr.
	_ = a.PrintJSON(map[string]body{"error": {f.Kind, f.Message, f.Exit, f.Seq, f.Cause}})
}

// recordingWriter records that stdout was written to, and the first write error.
type recordingWriter struct{ a *App }

func (r recordingWriter) Write(p []byte) (int, error) {
	r.a.wrote = true
	n, err := r.a.Stdout.Write(p)
	r.a.writeErr = cmp.Or(r.a.writeErr, err)
	return n, err
}

// Draw replaces the previous block on a terminal, and appends to other output.
func (a *App) Draw(block []string) error { return a.DrawWithLead(nil, block) }

// DrawWithLead is Draw for a block whose first lines are not cut to the terminal's width.
func (a *App) DrawWithLead(lead, block []string) error {
	a.screenMu.Lock()
	defer a.screenMu.Unlock()
	if !a.Screen.Live() {
		block = append(block, "")
	}
	a.wrote = true
	return OutputError(a.Screen.DrawWithLead(lead, block))
}

// Note writes a message to stderr, and keeps the last drawn block on the screen.
func (a *App) Note(text string) {
	a.screenMu.Lock()
	defer a.screenMu.Unlock()
	a.Screen.Keep()
	_, _ = io.WriteString(a.Stderr, "dona: "+text+"\n") // best effort
}

// NoteWhileBusy is Note for the function that Busy runs. The label then continues below the note.
func (a *App) NoteWhileBusy(text string) {
	a.screenMu.Lock()
	defer a.screenMu.Unlock()
	if a.ShowsBusy() {
		_ = a.Screen.Draw(nil) // best effort
	}
	_, _ = io.WriteString(a.Stderr, "dona: "+text+"\n")
}

const redrawInterval = 200 * time.Millisecond

// Busy runs do. On a terminal without --json it shows label and the elapsed time until do
// returns. do must not write to the screen.
func (a *App) Busy(label string, do func() error) error {
	return a.BusyFunc(func() string { return label }, do)
}

// ShowsBusy reports whether Busy shows its label.
func (a *App) ShowsBusy() bool { return !a.JSON && a.Screen.Live() }

// BusyFunc is Busy with a label that changes. label runs concurrently with do.
func (a *App) BusyFunc(label func() string, do func() error) error {
	if !a.ShowsBusy() {
		return do()
	}
	done := make(chan error, 1)
	go func() { done <- do() }()
	start := time.Now()
	show := func() {
		line := render.Clean(label())
		if s := time.Since(start) / time.Second; s > 0 {
			line += fmt.Sprintf(", %d s", s)
		}
		a.screenMu.Lock()
		defer a.screenMu.Unlock()
		a.wrote = true
		_ = a.Screen.Draw([]string{line}) // progress is best effort
	}
	tick := time.NewTicker(redrawInterval)
	defer tick.Stop()
	for {
		show()
		select {
		case err := <-done:
			show()
			_ = a.Screen.Draw(nil)
			return err
		case <-tick.C:
		}
	}
}

// ProgressScreen returns the screen for a command that draws its own progress: stdout, or
// stderr with --json.
func (a *App) ProgressScreen() *terminal.Screen {
	if a.JSON {
		return terminal.New(a.Stderr, a.Getenv)
	}
	a.wrote = true
	return a.Screen
}
