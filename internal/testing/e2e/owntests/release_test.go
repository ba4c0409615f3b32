//go:build linux

package owntests

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestRegressionIsStoppedAndThenAccepted(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	visit := s.startProxy()
	s.expectRuns()

	bad := s.launch("bad", suite, "")
	systest.Until(s, "the rollback", func() bool {
		visit()
		exited, _ := bad.Exited()
		return exited
	})
	bad.ExpectExit(6)
	s.expectRuns("v1", "bad", "v1", "bad")
	s.expectNoVisitor("bad")
	status := s.Sh("dona rollout status web")
	t.Log(status)
	for _, want := range []string{"1 test passes on v1 and not on bad; 1 fails on both", "cart > has the total for none", "the total is 41"} {
		if !strings.Contains(status, want) {
			t.Errorf("the status lacks %q", want)
		}
	}

	for _, command := range []string{"dona rollout report web", "dona rollout watch web 2>&1 || true"} {
		output := s.Sh("%s", command)
		t.Log(output)
		hasExcess := strings.Contains(output, "--difference") || strings.Contains(output, "failing_on_both")
		if hasExcess || !strings.Contains(output, "dona rollout accept web --variant bad\n") {
			t.Errorf("%s has the evidence as JSON, or not just the short command that accepts", command)
		}
	}

	s.Sh("dona rollout accept web --variant bad")
	s.launch("bad", suite, "")
	systest.Until(s, "a visitor of the accepted version", func() bool { return strings.Contains(visit(), `"bad"`) })
}

func TestCompare(t *testing.T) {
	s := newSandbox(t)
	start := func(version string) string {
		port := s.Port()
		s.Background(version, "env PORT=%s node server.mjs %s", port, version)
		s.AwaitOutput("dona compare --explore none 127.0.0.1:"+port+" 127.0.0.1:"+port, "No difference")
		return " 127.0.0.1:" + port
	}
	compare := "dona compare --explore none --accept slow" + start("v1") + start("bad")
	test := " --test '" + suite + "'"

	s.MustPrint(5, "", compare+test+" --json --report report.html >result.json")
	s.expectRuns("v1", "bad", "v1", "bad")
	var result struct {
		Result string
		Accept []string
		Tests  struct{ Regressions, Failing []string }
	}
	s.Must(json.Unmarshal([]byte(s.Read("result.json")), &result))
	isNamed := slices.Equal(result.Tests.Regressions, []string{"cart > has the total for none"})
	if result.Result != "differs" || !isNamed || len(result.Accept) != 1 {
		t.Fatalf("got %+v", result)
	}
	if report := s.Read("report.html"); !strings.Contains(report, "cart &gt; has the total") || !strings.Contains(report, "the total is 41") {
		t.Errorf("the report lacks the test or its message:\n%s", report)
	}
	s.MustPrint(0, "accepted  cart > has the total", compare+test+" --accept '"+result.Accept[0]+"'")
	s.MustPrint(0, "1 accepted", compare+test+" --accept check:tests:cart")
	s.MustPrint(1, "wrote no report for the old version", compare+" --test ': {url} {report}'")
	s.MustPrint(2, "must contain {url}", compare+" --test 'node --test'")
}
