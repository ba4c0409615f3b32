package api_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/apply"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	enablingFile  = flagFile("type: bool, percent: 100, disabled: false")
	disablingFile = flagFile("type: bool, percent: 100, disabled: true")
)

// expectKillSwitch checks that only --enable lets a file enable or prune the flag f.
func (g gitops) expectKillSwitch() {
	g.t.Helper()
	g.expectWarning(g.apply(enablingFile), "stays disabled")
	g.expectWarning(g.apply("service: web", withPrune), "stays disabled")
	g.expectServed("false")
	g.apply(enablingFile, withEnable)
	g.expectServed("true")
}

func TestDisablingAFlagThatAFileDisabled(t *testing.T) {
	g := newGitops(t)
	g.apply(disablingFile)
	g.disable()
	unchanged := g.expectNoWrites()
	g.disable()
	unchanged()
	g.expectUnchanged(disablingFile)
	g.expectKillSwitch()
}

func TestRevertAfterARepeatedDisableUndoesTheLastEdit(t *testing.T) {
	g := newGitops(t)
	g.apply(flagFile("type: bool, percent: 50, disabled: true"))
	g.apply(disablingFile)
	g.disable()
	_, err := donav1.NewFlagsClient(g.conn).RevertFlag(ctx(t), &donav1.RevertFlagRequest{Service: "web", Flag: "f"})
	fatal(t, err)
	if got := g.storedFlag().RolloutPercent; got != 50 {
		t.Errorf("reverted to %d%%, want 50%%", got)
	}
	if report, err := g.admin.CheckStore(ctx(t), &donav1.CheckStoreRequest{}); err != nil || len(report.Problems) > 0 {
		t.Errorf("store check: %v, %v", report, err)
	}
	g.expectKillSwitch()
}

func TestEditsLeaveADisabledFlagToItsFile(t *testing.T) {
	g := newGitops(t)
	g.apply(disablingFile)
	edited := g.storedFlag()
	edited.RolloutPercent = 50
	for _, req := range []*donav1.SetFlagRequest{{Rule: edited}, {Rule: edited, Info: &donav1.FlagInfo{Owner: "design"}}} {
		_, err := g.client.SetFlag(ctx(t), req)
		fatal(t, err)
	}
	_, err := donav1.NewFlagsClient(g.conn).RevertFlag(ctx(t), &donav1.RevertFlagRequest{Service: "web", Flag: "f"})
	fatal(t, err)
	g.apply(flagFile("type: bool, percent: 20"))
	g.apply(flagFile("type: bool, default: true, owner: sales"))

	restored := newGitops(t)
	restored.apply(g.export())
	for _, g := range []gitops{g, restored} {
		g.apply(enablingFile)
		g.expectServed("true")
	}
}

func TestRestoredExportKeepsAKillSwitch(t *testing.T) {
	source := newGitops(t)
	source.apply(enablingFile)
	source.disable()
	export := source.export()
	source.expectUnchanged(export, withPrune)
	source.accepted(apply.Validate(serviceFile(export)))
	for name, c := range map[string]struct{ before, export string }{
		"empty store":        {"service: web", export},
		"enabled by a file":  {enablingFile, export},
		"disabled by a file": {disablingFile, export},
		"several services":   {"service: web", "---\nservice: other\nx-kill-switches: &kill-switches [g]\n---\n" + export},
		"without the anchor": {"service: web", strings.Replace(export, "&kill-switches ", "", 1)},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGitops(t)
			g.apply(c.before)
			g.apply(c.export)
			g.expectUnchanged(export)
			if got := g.export(); !strings.Contains(got, `x-kill-switches: &kill-switches ["f"]`) {
				t.Errorf("export:\n%s", got)
			}
			g.expectKillSwitch()
		})
	}
}

func TestKillSwitchesOfOtherDocumentsAndKeysAreIgnored(t *testing.T) {
	for _, prefix := range []string{"service: other\nx-kill-switches: &list [f]\n---\n", "x-kill-switches: &own {f: true}\n"} {
		g := newGitops(t)
		g.apply(prefix + disablingFile)
		g.apply(enablingFile)
		g.expectServed("true")
	}
}

func TestPlaceholderInAWebhookURLIsAWarning(t *testing.T) {
	const file = "service: web\nrollout: {analysis: [{name: c, provider: webhook, config: {url: 'http://127.0.0.1/{{service}}'}}]}"
	g := newGitops(t)
	g.expectWarning(g.accepted(apply.Validate(serviceFile(file))), "placeholders in url are not expanded")
}
