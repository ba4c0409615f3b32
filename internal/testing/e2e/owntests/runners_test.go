//go:build linux

package owntests

import (
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/internal/text/shellword"
)

// The commands run in testdata/shop/runners, with CASE and SHOP_URL.
const (
	node    = "node --test --test-reporter junit --test-reporter-destination {report} node.test.mjs"
	jest    = "JEST_JUNIT_OUTPUT_FILE={report} node_modules/.bin/jest --config={} --reporters jest-junit -- globals.test.js"
	vitest  = "node_modules/.bin/vitest run --no-cache --globals --reporter junit --outputFile {report} globals.test.js"
	mocha   = "node_modules/.bin/mocha --reporter xunit --reporter-option output={report} globals.test.js"
	rspec   = "rspec --format RspecJunitFormatter --out {report} shop_spec.rb"
	phpunit = "phpunit --log-junit {report} ShopTest.php"
	pytest  = "/usr/bin/python3 -m pytest test_shop.py --junitxml={report}"
)

// pytestWith selects test_up and some others.
func pytestWith(names ...string) string {
	return pytest + ` -k "test_up or ` + strings.Join(names, " or ") + `"`
}

// requireRunner skips a test whose runner is not installed, and links the packages from npm.
func (s *shop) requireRunner(command string) {
	switch {
	case strings.Contains(command, "node_modules"):
		systest.Tool(s, "npm")
		packages := s.NodePackages("internal/testing/e2e/owntests/testdata/packages")
		s.Must(os.Symlink(packages+"/node_modules", s.Path("runners", "node_modules")))
	case strings.Contains(command, pytest):
		if exec.Command("/usr/bin/python3", "-c", "import pytest").Run() != nil {
			s.Skip("missing tool: python3-pytest")
		}
	default:
		systest.Tool(s, strings.Fields(command)[0])
	}
}

type comparison struct {
	Accept []string
	Tests  struct {
		Detail                               string
		Regressions, Failing, Flaky, Skipped []string
		Unmatched                            []string `json:"not_run_on_old"`
	}
}

// comparer starts v1 and another version. Its function runs dona compare, which must exit with a code.
func comparer(t *testing.T, version, command, name string) func(code int, accept ...string) comparison {
	s := newSandbox(t)
	s.requireRunner(command)
	compare := "cd runners; dona compare --json --explore none --accept slow --test 'export SHOP_URL={url} CASE=" + name + "; " + command + "'"
	for _, version := range []string{"v1", version} {
		port := s.Port()
		s.Background(version, "env PORT=%s node server.mjs %s", port, version)
		s.AwaitOutput("dona compare --explore none 127.0.0.1:"+port+" 127.0.0.1:"+port, "No difference")
		compare += " 127.0.0.1:" + port
	}
	return func(code int, accept ...string) (result comparison) {
		t.Helper()
		script := compare
		for _, entry := range accept {
			script += " --accept " + shellword.Quote(entry)
		}
		s.MustPrint(code, "", script+" | tee ../result.json; exit ${PIPESTATUS[0]}")
		s.Must(json.Unmarshal([]byte(s.Read("result.json")), &result))
		t.Log(result.Tests.Detail)
		return result
	}
}

func TestRunnersStopAFaultyVersionUntilItIsAccepted(t *testing.T) {
	const command = "(the test command)"
	const shards = pytest + `/1.xml -k "test_up or new_feature" && ` + pytest + "/2.xml -k total"
	for _, c := range []struct{ name, command, selected, stopping string }{
		{"node with subtests", node, "subtests", command},
		{"node's teardown", node, "teardown", command},
		{"node's set-up", node, "set-up", "keep the total"},
		{"RSpec's teardown", rspec, "teardown", command},
		{"Jest's teardown", jest, "teardown", "afterAll"},
		{"Vitest's teardown", vitest, "teardown", "shop"},
		{"Vitest's set-up", vitest, "set-up", "keep the total"},
		{"Mocha's teardown", mocha, "teardown", `"after all" hook`},
		{"Mocha's set-up", mocha, "set-up", "keep the total"},
		{"PHPUnit's teardown", phpunit, "teardown", "tearDownAfterClass"},
		{"pytest", pytestWith("new_feature", "total"), "", "test_total"},
		{"pytest with a fresh UUID", pytestWith("fresh_user"), "", "test_shop > (a test whose name changes)"},
		{"pytest -x", pytestWith("new_feature", "total") + " -x", "", "test_total"},
		{"pytest in shards", shards, "", "test_total"},
		{"pytest's fixture", pytestWith("with_fixture"), "", "test_with_fixture"},
		{"pytest with spoiled data", pytestWith("delete"), "", "test_delete"},
	} {
		t.Run(c.name, func(t *testing.T) {
			compare := comparer(t, "bad", c.command, c.selected)
			result := compare(5)
			stopping := slices.Concat(result.Tests.Regressions, result.Tests.Unmatched)
			if len(stopping) != 1 || !strings.Contains(stopping[0], c.stopping) {
				t.Fatalf("got %+v", result)
			}
			compare(0, result.Accept...)
		})
	}
}

func TestRunnersLetAHealthyVersionThrough(t *testing.T) {
	for name, command := range map[string]string{
		"node": node, "RSpec": rspec, "Jest": jest, "Vitest": vitest, "Mocha": mocha, "PHPUnit": phpunit,
		"pytest": pytestWith("new_feature", "fresh_user", "with_fixture", "fails_on_both", "flaky", "skipped"),
	} {
		t.Run(name, func(t *testing.T) {
			tests := comparer(t, "v2", command, "controls")(0).Tests
			if got := []int{len(tests.Failing), len(tests.Flaky), len(tests.Skipped)}; !slices.Equal(got, []int{1, 1, 1}) {
				t.Errorf("got %+v", tests)
			}
		})
	}
}

// Nothing tells the test of a wrong new feature from one that has always failed.
func TestANewTestThatFailsOnBothIsExcused(t *testing.T) {
	tests := comparer(t, "v2", pytestWith("wrong_feature"), "")(0).Tests
	if !strings.HasSuffix(tests.Detail, "1 fails on both") {
		t.Errorf("got %+v", tests)
	}
}
