package shipcmd

import (
	"io"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
)

// These mistakes are found before the command looks at the machine.
func TestRejectedCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"":                             "specify a directory",
		"--variant v2 --before x":      "specify a directory",
		"- --before python migrate.py": "two pairs",
		"build --image web":            "either --image",
		"--image=":                     "--image must not be empty",
		"--back ../v1":                 "--back must be",
		"--back=v1 build":              "cannot be combined",
		"--back=../v1":                 "--back must be",
		"--back --no-fallback":         "cannot be combined",
		"- --rollout r1":               "requires --back",
		"- --variant a/b":              "--variant must be",
		"- --skip-checks --json":       "requires a reason",
		"- --env-file -":               "only one of",
		"- --pull=false":               "requires --image",
		"- --max-wait -1s":             "negative",
		"- --host 127.0.0.1:1":         "run it on the server",
		"--env-file -":                 "has no variables",
		"--env-file absent.env":        "open absent.env",
	} {
		a := cliapp.New(strings.NewReader("# empty\n"), io.Discard, io.Discard, func(string) string { return "" })
		cmd := Command(a, Borrowed{})
		a.AddFlags(cmd.PersistentFlags())
		a.SetStreams(cmd)
		cmd.SetArgs(strings.Fields("no-such-site " + line))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestRejectedExecCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"":                           "expected a command",
		"--worker queue -- ls":       "cannot be combined",
		"ls":                         "put -- before",
		"-- KEY=1 ls":                "env NAME=VALUE",
		"--variant ../v1 -- ls":      "--variant must be",
		"--variant= -- ls":           "--variant ",
		"--host 127.0.0.1:1 -- true": "run it on the server",
	} {
		a := cliapp.New(strings.NewReader(""), io.Discard, io.Discard, func(string) string { return "" })
		cmd := ExecCommand(a)
		a.AddFlags(cmd.PersistentFlags())
		a.SetStreams(cmd)
		cmd.SetArgs(strings.Fields("no-such-site " + line))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestARunningWorkerThatHasFailedGetsAWarning(t *testing.T) {
	for failures, want := range map[int]string{
		0: "",
		2: "dona: warning: the worker queue runs v2; failures: 2; see journalctl -u dona-worker-web@queue.service\n",
	} {
		var stderr strings.Builder
		var r release
		r.app, r.service = cliapp.New(strings.NewReader(""), io.Discard, &stderr, func(string) string { return "" }), "web"
		r.warnAboutFailures(ship.WorkerState{Name: "queue", Phase: ship.WorkerRunning, Version: "v2", Failures: failures})
		if got := stderr.String(); got != want {
			t.Errorf("after %d failures, got %q, want %q", failures, got, want)
		}
	}
}
