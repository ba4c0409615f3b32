package shipcmd

import (
	"io"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestActionsSuitShip(t *testing.T) {
	const (
		goBack = `actions {kind: KIND_GO_BACK label: "Go back" variant: "v1" command: "dona rollout rollback web --to v1"} `
		accept = `actions {kind: KIND_ACCEPT label: "Accept" command: "dona rollout accept web"} `
		retry  = `actions {kind: KIND_TRY_AGAIN label: "Retry" variant: "v2" command: "dona rollout lift web v2"} `
		public = "198.51.100.1 50000 203.0.113.7 "
	)
	for name, c := range map[string]struct {
		summary string
		env     map[string]string
		want    string
	}{
		"warning": {goBack + accept, nil, "Go back: dona ship web --back=v1 --rollout r1|Accept: dona rollout accept web|"},
		"stopped": {`variant: "v2" stopped_predecessor: "v1" ` + accept + retry, nil, "Go back to v1 from v2: dona ship web --back=v1 --rollout r1|Accept: dona rollout accept web|"},
		"stopped, with an action": {`variant: "v2" stopped_predecessor: "v1" actions {kind: KIND_GO_BACK_AND_START variant: "v1"} ` + accept, nil,
			"Go back to v1 from v2: dona ship web --back=v1 --rollout r1|Accept: dona rollout accept web|"},
		"rolled back": {"level: LEVEL_FAILED " + accept + retry, nil,
			"If it is intended, accept it and ship again: dona rollout accept web|Allow v2, then ship it again: dona rollout lift web v2|"},
		"ssh":         {goBack, map[string]string{"SSH_CONNECTION": public + "22"}, `Go back: ssh root@203.0.113.7 "dona ship web --back=v1 --rollout r1"|`},
		"ssh, a port": {goBack, map[string]string{"SSH_CONNECTION": public + "2222"}, `Go back: ssh root@203.0.113.7 -p 2222 "dona ship web --back=v1 --rollout r1"|`},
		"ssh, a login": {goBack, map[string]string{"SSH_CONNECTION": public + "22", "SSH_TTY": "/dev/pts/0"},
			"Go back: dona ship web --back=v1 --rollout r1|"},
		"ssh, behind NAT": {goBack, map[string]string{"SSH_CONNECTION": "198.51.100.1 50000 10.0.0.7 22"},
			"Go back: dona ship web --back=v1 --rollout r1| Run these commands on the server, as root."},
	} {
		summary := &donav1.ReleaseSummary{}
		if err := prototext.Unmarshal([]byte(c.summary), summary); err != nil {
			t.Fatal(err)
		}
		var r release
		r.app, r.service = cliapp.New(nil, io.Discard, io.Discard, func(name string) string { return c.env[name] }), "web"
		r.adaptSummary(&donav1.RolloutStatus{Id: "r1", CanaryVariant: "v2", Summary: summary})
		var got string
		for _, action := range summary.GetActions() {
			got += action.GetLabel() + ": " + action.GetCommand() + "|"
		}
		if got += summary.GetNow(); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestQuotedCommandPassesTheLocalShell(t *testing.T) {
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("missing tool: sh")
	}
	for _, route := range []string{"/new", "/$HOME", "/`pwd`", `/"a"`, `/a\b`, `/it'\''s`, "/*; pwd"} {
		command := "dona rollout accept web --difference 'failure:POST " + route + "'"
		out, err := exec.CommandContext(t.Context(), "sh", "-c", "printf '%s\\n' "+quoteForSSH(command)).Output()
		if got := strings.TrimRight(string(out), "\r\n"); err != nil || got != command {
			t.Errorf("got %q and %v, want %q", got, err, command)
		}
	}
}
