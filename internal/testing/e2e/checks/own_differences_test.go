//go:build linux

package checks

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A journeySite runs the versions v1 to v3, which tell the plugin journey which of its tests fail.
type journeySite struct {
	*sandbox
	failures sync.Map // by variant
}

func newJourneySite(s *sandbox) *journeySite {
	site := &journeySite{sandbox: s}
	plugin := systest.Build(s.T, "internal/testing/e2e/checks/testdata/journey")
	s.Sh("dona-host init cluster")
	s.Export("DONA_IDENTITY=cluster/admin/operator", "DONA_PLUGIN_DIR=cluster/plugins")
	s.Sh("dona plugin install --lock %s", plugin)
	s.Sh("echo 'plugins: {analysis: {journey: {env: {PASSWORD: correct-horse}}}}' >>cluster/dona.yaml")
	s.StartHost("--config cluster/dona.yaml")
	s.Enroll("web")
	for _, variant := range []string{"v1", "v2", "v3"} {
		site.fail(variant)
		s.RegisterWeb(variant, systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
			page, _ := site.failures.Load(variant)
			_, _ = fmt.Fprint(w, page) // the client may have left
		}))
		if variant == "v1" {
			s.Sh("dona policy set web --hold-new-variants")
		}
	}
	return site
}

func (s *journeySite) fail(variant string, tests ...string) {
	s.failures.Store(variant, strings.Join(tests, "\n"))
}

func (s *journeySite) release(variant, checks string) {
	s.Write("web.yaml", fmt.Sprintf("service: web\nvariant: %s\nrollout: {steps: [50, 100], step: 1s, no_traffic: true, analysis: [%s]}\n", variant, checks))
	s.Sh("dona apply -f web.yaml --retry")
}

func (s *journeySite) expectRollback(differences ...string) {
	s.Helper()
	s.MustPrint(1, "ended ROLLED_BACK", "dona rollout watch web")
	if got := s.WebStatus().GetRollout().GetDifferences(); !slices.Equal(got, differences) {
		s.Fatalf("the differences are %q, want %q", got, differences)
	}
}

// acceptAsOffered runs the command of the summary's offer to accept in a shell.
func (s *journeySite) acceptAsOffered() string {
	s.Helper()
	var command string
	systest.Until(s, "an offer to accept", func() bool {
		for _, action := range s.WebStatus().GetRollout().GetSummary().GetActions() {
			if strings.HasPrefix(action.GetCommand(), "dona rollout accept") {
				command = action.GetCommand()
			}
		}
		return command != ""
	})
	return s.Sh("%s", command)
}

func TestAPluginsDifferenceIsAcceptedForOneVersion(t *testing.T) {
	const odd = "it's $(touch ran), `touch ran`"
	for phase, setting := range map[string]string{"before traffic": ", when: before-traffic", "each step": ", when: each-step", "continuous": ""} {
		t.Run(phase, func(t *testing.T) {
			s := newJourneySite(newSandbox(t))
			check := "{name: admin, provider: journey" + setting + "}"
			s.fail("v2", odd)
			s.release("v2", check)
			s.expectRollback("check:admin:it's $(touch ran)%2C `touch ran`")
			s.MustPrint(0, `because it failed the check \"admin\"`, "dona rollout report web --json")
			s.acceptAsOffered()
			s.Sh("test ! -e ran")

			s.fail("v2", odd, "slow", "migration")
			s.release("v2", check)
			s.expectRollback("check:admin:migration", "check:admin:slow")
			s.MustPrint(0, "the quarantine is lifted", "dona rollout accept web")
			s.release("v2", check)
			s.Sh("dona rollout watch web")
			s.MustPrint(0, "accepted check:admin:", "dona rollout report web")

			s.fail("v3", "slow")
			s.release("v3", check)
			s.expectRollback("check:admin:slow")
		})
	}
}

func TestAcceptingHidesNoOtherFailure(t *testing.T) {
	s := newJourneySite(newSandbox(t))
	const check = "{name: admin, provider: journey, when: before-traffic}"
	s.Sh("dona rollout accept web --variant v2 --difference check:admin:login --difference check:other:logout")
	for _, c := range []struct {
		other string
		found []string
	}{
		{"logout", []string{"check:admin:logout"}},
		{"check:other:logout", []string{"check:admin:check:other:logout"}},
		{"cors:GET /api/items", []string{"cors:GET /api/items"}},
		{"failure:/**", []string{"check:admin:failure:/**"}},
		{"type correct-horse", nil},
		{strings.Repeat("login\n", 998) + "the last one", []string{"check:admin:the last one"}},
		{strings.Repeat("login\n", 999) + "one too many", nil},
	} {
		s.fail("v2", "login", c.other)
		s.release("v2", check)
		s.expectRollback(c.found...)
		s.Sh("dona rollout lift web v2")
	}
	s.MustPrint(0, "this breach cannot be accepted", "dona rollout report web")
	s.MustPrint(1, "can have no effect", "dona rollout accept web --difference 'check:admin:one too many' 2>&1")

	s.fail("v2", "login")
	s.fail("v3", "login")
	s.release("v2", check+", {name: never, provider: journey, query: pass, initial_delay: 1h}")
	s.UntilPrinted("PROGRESSING", "dona rollout status web")
	s.MustPrint(1, "has no such check", "dona rollout accept web --difference check:admni:login 2>&1 >out")
	s.Sh("test ! -s out")
	s.Sh("dona rollout start web --stable v1 --canary v3 --supersede --no-traffic --provider admin=journey")
	s.expectRollback("check:admin:login")
}

func TestAPluginReceivesTheResultsOfTheTests(t *testing.T) {
	s := newJourneySite(newSandbox(t, "curl", "node"))
	s.Write("suite.sh", `curl -s "$1"; echo '<testsuite><testcase name="cart"/></testsuite>' >"$2"`)
	s.Write("server.mjs", `import http from "node:http"; http.createServer((_, response) => response.end()).listen(process.env.PORT);`)
	s.release("v4", "{name: admin, provider: journey, query: tests, when: before-traffic}")
	s.Background("v4", "dona --identity id-web run web --variant v4 --test 'sh suite.sh {url} {report}' -- node server.mjs").WaitForOutput("endpoint registered")
	s.UntilPrinted("received 2 runs; cart [OUTCOME_PASSED OUTCOME_PASSED]", "dona rollout report web")
}

func TestAPluginsDifferenceIsAcceptedAfterThePromotion(t *testing.T) {
	s := newJourneySite(newSandbox(t))
	const check = "{name: admin, provider: journey, interval: 1s, after_promotion: 1h}"
	s.Sh("dona rollout accept web --variant v2 --difference check:admin:login")
	s.fail("v2", "login")
	s.release("v2", check)
	s.Sh("dona rollout watch web")
	passesAfterPromotion := func() bool {
		result := s.WebStatus().GetRollout().GetAnalysis()[0]
		return result.GetAfterPromotion() && strings.HasPrefix(result.GetDetail(), "accepted ")
	}
	systest.Until(s, "a pass after the promotion", passesAfterPromotion)

	s.fail("v2", "login", "logout")
	s.UntilPrinted("ROLLED_BACK", "dona rollout status web")
	s.expectRollback("check:admin:logout")
	s.MustPrint(0, "Evidence of admin:", "dona rollout report web")
	s.acceptAsOffered()
	s.Sh("dona rollout accept web --difference migration") // so that the next breach only warns
	s.release("v2", check)
	s.Sh("dona rollout watch web")

	s.fail("v2", "login", "logout", "search")
	s.UntilPrinted("check admin breached after the promotion", "dona rollout status web")
	if out := s.acceptAsOffered(); !strings.Contains(out, "accepted check:admin:search for v2") {
		t.Errorf("the offered command prints %s", out)
	}
	systest.Until(s, "another pass", passesAfterPromotion)
}
