package rolloutcmd

import (
	"bytes"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// scriptedHost plays each status once. An empty one breaks the stream.
type scriptedHost struct {
	donav1.UnimplementedVariantsServer
	statuses []string
	next     atomic.Int32
}

func (h *scriptedHost) WatchVariant(_ *donav1.WatchVariantRequest, stream grpc.ServerStreamingServer[donav1.VariantStatus]) error {
	for _, text := range h.statuses[h.next.Load():] {
		if h.next.Add(1); text == "" {
			return status.Error(codes.Unavailable, "the host is stopping")
		}
		v := new(donav1.VariantStatus)
		if err := prototext.Unmarshal([]byte(`service: "web" variant: "v2" `+text), v); err != nil {
			return err
		}
		if err := stream.Send(v); err != nil {
			return err
		}
	}
	<-stream.Context().Done()
	return nil
}

func TestWatchVariant(t *testing.T) {
	rolling := func(fields string) string {
		return `state: STATE_ROLLING_OUT rollout {service: "web" stable_variant: "v1" canary_variant: "v2" steps: [10, 100] ` + fields + "}"
	}
	const unknown, promoted = "state: STATE_UNKNOWN", "state: STATE_SERVING outcome: OUTCOME_PROMOTED"
	step, approval := "state: STATE_PROGRESSING step_percent: 10", rolling("state: STATE_PAUSED awaiting_approval: true")
	for name, c := range map[string]struct {
		flags    string
		statuses []string
		exit     int
		want     string
		lines    int // on stdout
	}{
		"healthy, across restarts": {"", []string{"", unknown, rolling(step + ` analysis {name: "gate"}`), "", rolling(step + ` analysis {name: "gate" verdict: VERDICT_PASS}`), promoted}, 0, "step 1/2 at 10 %\n", 3},
		"slow start": {"", []string{unknown, `state: STATE_HELD automatic: true cause: CAUSE_QUEUED reason: "waiting: its rollout has not started yet"`,
			`state: STATE_HELD automatic: true reason: "endpoint a is not healthy yet: status 404"`, rolling(`state: STATE_PENDING cause: CAUSE_STARTING reason: "3 not healthy yet: status 404"`), promoted}, 0, "404", 3},
		"alternating":    {"", []string{rolling(step), rolling("state: STATE_HOLDING"), rolling(step), rolling("state: STATE_HOLDING"), approval, rolling(step), promoted}, 0, "HOLDING", 6},
		"long ended":     {"", []string{"state: STATE_RETIRED outcome: OUTCOME_PROMOTED stop: true"}, 0, "since been replaced", 1},
		"rolled back":    {"--json", []string{"state: STATE_QUARANTINED outcome: OUTCOME_ROLLED_BACK"}, 1, `"code":"ENDED"`, 2},
		"aborted":        {"", []string{`state: STATE_HELD outcome: OUTCOME_ABORTED reason: "incident"`}, 1, "incident", 1},
		"superseded":     {"--json", []string{"state: STATE_RETIRED outcome: OUTCOME_SUPERSEDED"}, 7, `"code":"SUPERSEDED"`, 2},
		"approval":       {"--json --exit-on-approval", []string{approval}, 8, `"code":"APPROVAL_REQUIRED"`, 2},
		"approved":       {"", []string{approval, promoted}, 0, "dona rollout approve web", 2},
		"manual service": {"", []string{"state: STATE_HELD", promoted}, 0, "web v2 HELD", 2},
		"no result":      {"--json --max-wait 50ms", nil, 10, `"code":"WAIT_EXPIRED"`, 1},
	} {
		t.Run(name, func(t *testing.T) {
			exit, stdout, stderr := watchScript(t, c.flags, c.statuses...)
			if output := stdout + stderr; exit != c.exit || !strings.Contains(output, c.want) || strings.Count(stdout, "\n") != c.lines {
				t.Errorf("exit %d, want %d, %d lines and %q:\n%s", exit, c.exit, c.lines, c.want, output)
			}
		})
	}
}

func TestWatchPrintsEachWarningOnce(t *testing.T) {
	const rolling = `state: STATE_ROLLING_OUT rollout {service: "web" canary_variant: "v2" state: STATE_PROGRESSING `
	statuses := []string{
		rolling + `}`,
		rolling + `warnings: "3 pages were loaded"}`,
		rolling + `step_index: 1 warnings: ["4 pages were loaded", "another"]}`,
		"state: STATE_SERVING outcome: OUTCOME_PROMOTED",
	}
	exit, _, stderr := watchScript(t, "", statuses...)
	if want := "dona: warning: web: 3 pages were loaded\ndona: warning: web: another\n"; exit != 0 || stderr != want {
		t.Errorf("exit %d and stderr %q, want 0 and %q", exit, stderr, want)
	}
	exit, stdout, stderr := watchScript(t, "--json", statuses...)
	if exit != 0 || stderr != "" || !strings.Contains(stdout, "another") {
		t.Errorf("--json gives exit %d, stderr %q and stdout %s", exit, stderr, stdout)
	}
}

// watchScript runs dona rollout watch --variant against a scriptedHost.
func watchScript(t *testing.T, flags string, statuses ...string) (exit int, stdout, stderr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	donav1.RegisterVariantsServer(server, &scriptedHost{statuses: statuses})
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()

	var out, errOut bytes.Buffer
	a := cliapp.New(nil, &out, &errOut, func(string) string { return "" })
	cmd := watchCommand(a)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	a.AddFlags(cmd.Flags())
	cmd.SetArgs(strings.Fields("web --variant v2 --host " + listener.Addr().String() + " " + flags))
	exit = a.Finish(t.Context(), cmd.ExecuteContext(t.Context()), nil)
	return exit, out.String(), errOut.String()
}
