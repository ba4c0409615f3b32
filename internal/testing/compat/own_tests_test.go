//go:build compat

package compat

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// priceTests has a test that passes on both versions, one that fails on both, and one that passes only on v1.
const priceTests = `
failure='<failure message="the price is wrong"/>'
if [ "$(curl -fsS --noproxy '*' "$1")" = v1 ]; then failure=; fi
cat >"$2" <<END
<testsuite name="cart">
  <testcase name="opens"/>
  <testcase name="ships abroad"><failure message="not implemented"/></testcase>
  <testcase name="has the price">$failure</testcase>
</testsuite>
END
`

// storeTestResults leaves a rollout of the service cart that the application's own tests have stopped.
// The returned function checks their results.
func (d *deployment) storeTestResults() (check func()) {
	systest.Tool(d.t, "curl")
	d.enroll("--service cart", "cart")
	command := "sh " + d.Write("tests.sh", priceTests) + " {url} {report}"
	run := func(variant string) {
		d.start(released.program("dona"), "run", "cart", "--identity", d.Path("cart"), "--variant", variant, "--region", outside,
			"--test", command, "--", current.program("site"), "-variant", variant)
	}
	run("v1")
	d.awaitEndpoints("cart", 1)
	d.dona("rollout watch cart --variant v1")
	run("v2")
	systest.Within(d.t, patience, func() error {
		r := query(d, &donav1.StatusReply{}, "status cart").GetRollout()
		regressed := slices.Equal(r.GetTests().GetRegressions(), []string{"cart > has the price"})
		if !regressed || r.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK {
			return fmt.Errorf("the tests have not stopped v2: %v", r)
		}
		return nil
	})
	before := d.testResults()

	return func() {
		d.expectRecords(d.testResults(), before)
		d.checkTestNames()
	}
}

func (d *deployment) testResults() map[string]proto.Message {
	r := query(d, &donav1.StatusReply{}, "status cart").GetRollout()
	return map[string]proto.Message{
		"test results":     r.GetTests(),
		"verdict on tests": &donav1.RolloutStatus{Id: r.GetId(), State: r.GetState(), Cause: r.GetCause(), BreachedCheck: r.GetBreachedCheck()},
	}
}

// checkTestNames checks that the host has the whole report, and not only its summary. Without the
// report, it would accept any name.
func (d *deployment) checkTestNames() {
	_, err := d.Run(d.cli.program("dona"), "--timeout=1m", "rollout", "accept", "cart", "--variant", "v2", "--difference", "check:tests:cart > closes")
	if err == nil || !strings.Contains(err.Error(), "no such test") {
		d.t.Errorf("accepting a test that did not run: %v", err)
	}
	d.dona("rollout accept cart --variant v2 --difference", "check:tests:cart > opens")
}
