package register

import (
	"bytes"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// runInspected runs a shell script, and returns how many kinds of error it has printed.
func runInspected(t *testing.T, script string, stdin io.Reader, stdout, stderr io.Writer) int {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, stderr
	o, err := inspectOutput(cmd, slog.New(slog.DiscardHandler))
	systest.Must(t, err)
	systest.Must(t, cmd.Run())
	o.close(time.Minute)
	o.Flush()
	return len(o.Counts().Errors)
}

const printError = `printf 'TypeError: a\n    at total (/a.js:1:1)\n'`

func TestOutputIsUnchanged(t *testing.T) {
	data := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	var stdout, stderr bytes.Buffer
	errors := runInspected(t, "cat; "+printError+" >&2; printf end >&2", bytes.NewReader(data), &stdout, &stderr)
	if errors != 1 || !bytes.Equal(stdout.Bytes(), data) || stderr.String() != "TypeError: a\n    at total (/a.js:1:1)\nend" {
		t.Errorf("%d errors, %d bytes on stdout, and on stderr %q", errors, stdout.Len(), &stderr)
	}
}

func TestOneDestinationKeepsTheOrder(t *testing.T) {
	name := filepath.Join(t.TempDir(), "log")
	open := func() *os.File {
		file, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		systest.Must(t, err)
		t.Cleanup(func() { _ = file.Close() })
		return file
	}
	runInspected(t, "for i in $(seq 500); do printf a; printf b >&2; done", nil, open(), open())
	if log, err := os.ReadFile(name); !bytes.Equal(log, bytes.Repeat([]byte("ab"), 500)) {
		t.Errorf("got %s, %v", log, err)
	}
}

// A stalledWriter accepts nothing until its channel is closed.
type stalledWriter struct {
	resume chan struct{}
	text   []byte
}

func (w *stalledWriter) Write(p []byte) (int, error) {
	<-w.resume
	w.text = append(w.text, p...)
	return len(p), nil
}

// Node.js queues what does not fit into a pipe, and process.exit discards that queue.
func TestLastLinesSurviveABurst(t *testing.T) {
	const script = `for (let i = 0; i < 6000; i++) console.log("a".repeat(109)); console.log("LAST"); process.exit()`
	cmd := exec.CommandContext(t.Context(), systest.Tool(t, "node"), "-e", script)
	destination := &stalledWriter{resume: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = destination, destination
	o, err := inspectOutput(cmd, slog.New(slog.DiscardHandler))
	systest.Must(t, err)
	systest.Must(t, cmd.Run())
	systest.Must(t, o.readers[0].SetReadDeadline(time.Now())) // as if close ran first
	close(destination.resume)
	o.close(time.Minute)
	if got := destination.text; len(got) != 6000*110+5 || !bytes.HasSuffix(got, []byte("LAST\n")) {
		t.Errorf("only %d bytes have arrived", len(got))
	}
}

func TestFailingDestinationDoesNotStopTheCommand(t *testing.T) {
	r, w := io.Pipe()
	systest.Must(t, r.Close())
	if errors := runInspected(t, "seq 50000; "+printError, nil, w, w); errors != 1 {
		t.Errorf("%d errors", errors)
	}
}

// A server such as PHP-FPM opens its log by that name, possibly as another user.
func TestAnyUserCanReopenTheOutput(t *testing.T) {
	var output bytes.Buffer
	runInspected(t, "stat -L -c %a /dev/stderr", nil, &output, &output)
	if output.String() != "666\n" {
		t.Errorf("the mode is %s", &output)
	}
}

func TestTerminalStaysATerminal(t *testing.T) {
	screen, terminal, err := openTerminalLike(-1)
	systest.Must(t, err)
	defer screen.Close()
	errors := runInspected(t, "test -t 1 && test -t 2 && "+printError, nil, terminal, terminal)
	systest.Must(t, terminal.Close())
	if shown, _ := io.ReadAll(screen); errors != 1 || string(shown) != "TypeError: a\n    at total (/a.js:1:1)\n" {
		t.Errorf("%d errors in %q", errors, shown)
	}
}
