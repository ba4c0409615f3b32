package shipcmd

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxActions is how many actions a summary offers.
const maxActions = 2

// adaptSummary replaces the host's actions with those for a user of dona ship.
func (r *release) adaptSummary(st *donav1.RolloutStatus) {
	summary := st.GetSummary()
	if name := summary.GetStoppedPredecessor(); name != "" {
		summary.Actions = slices.DeleteFunc(summary.Actions, func(a *donav1.ReleaseSummary_Action) bool {
			return a.GetKind() == donav1.ReleaseSummary_Action_KIND_GO_BACK_AND_START
		})
		label := "Go back to " + name + " from " + summary.GetVariant()
		if inProgress(st) && st.GetCanaryVariant() != summary.GetVariant() {
			label += ", and cancel " + st.GetCanaryVariant()
		}
		goBack := &donav1.ReleaseSummary_Action{Kind: donav1.ReleaseSummary_Action_KIND_GO_BACK, Label: label, Variant: name}
		summary.Actions = slices.Insert(summary.Actions, 0, goBack)
		summary.Actions = summary.Actions[:min(len(summary.Actions), maxActions)]
	}
	// The units of a rejected version have stopped, and only dona ship starts them again.
	rejected := summary.GetLevel() == donav1.ReleaseSummary_LEVEL_FAILED && !summary.GetUsersFailing()
	for _, action := range summary.GetActions() {
		switch kind := action.GetKind(); {
		case kind == donav1.ReleaseSummary_Action_KIND_GO_BACK: // also starts that version, and checks the site
			action.Command = fmt.Sprintf("dona ship %s --back=%s --rollout %s", r.service, action.GetVariant(), st.GetId())
		case kind == donav1.ReleaseSummary_Action_KIND_TRY_AGAIN:
			action.Label = "Allow " + action.GetVariant() + ", then ship it again"
		case kind == donav1.ReleaseSummary_Action_KIND_ACCEPT && rejected:
			action.Label = "If it is intended, accept it and ship again"
		}
	}
	adaptToSSH(summary, r.app.Getenv)
}

// adaptToSSH covers a command such as "ssh root@example.com dona ship", whose user has no shell on
// this machine.
func adaptToSSH(summary *donav1.ReleaseSummary, getenv func(string) string) {
	connection := strings.Fields(getenv("SSH_CONNECTION")) // the client's address and port, then the server's
	isRemote := len(connection) == 4 && getenv("SSH_TTY") == ""
	if !isRemote || len(summary.GetActions()) == 0 {
		return
	}
	// The user may reach a private address only through NAT or a jump host.
	server, _ := netip.ParseAddr(connection[2]) // an invalid address is not public
	isPublic := server.IsGlobalUnicast() && !server.IsPrivate()
	if !isPublic || getenv("SUDO_USER") != "" {
		summary.Now += " Run these commands on the server, as root."
		return
	}
	ssh := "ssh root@" + server.String()
	if port := connection[3]; port != "22" {
		ssh += " -p " + port
	}
	for _, action := range summary.GetActions() {
		action.Command = ssh + " " + quoteForSSH(action.GetCommand())
	}
}

// quoteForSSH makes a command pass unchanged through the local shell.
func quoteForSSH(command string) string {
	if strings.ContainsAny(command, "\"$`\\!") {
		return "'" + strings.ReplaceAll(command, "'", `'\''`) + "'"
	}
	return `"` + command + `"`
}

// repeatSummary prints the summary of an earlier verdict. st may be nil.
func (r *release) repeatSummary(st *donav1.RolloutStatus) error {
	if r.app.JSON || st.GetSummary() == nil {
		return nil
	}
	r.adaptSummary(st)
	if style := r.app.Style(); style.Leads(st) {
		return r.app.PrintLines(append(style.Summary(st), "")...)
	}
	for _, line := range render.TaggedSummary(st, "summary: ") { // stdout stays empty
		r.note(line)
	}
	return nil
}

// latestSummary returns the service's summary as JSON, or nil. The result does not depend on it.
func (r *release) latestSummary() json.RawMessage {
	reply, _ := r.conn.Status(r.service) // nil after an error
	summary := reply.GetRollout().GetSummary()
	if summary == nil {
		return nil
	}
	raw, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(summary)
	if err != nil {
		return nil
	}
	return raw
}
