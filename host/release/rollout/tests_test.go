package rollout

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
)

func TestReportedTestsAreShownAsFinished(t *testing.T) {
	unmeasured := Query{Name: releasetests.CheckName, Provider: releasetests.Provider}.judge(Result{}, "r", 0, time.Now())
	c := unmeasured.withTestProgress(testrun.Progress{Stage: testrun.Reported})
	if c.Detail != "finished; comparing the results" || c.Verdict != Missing || !c.effects.Pending {
		t.Errorf("got %+v", c)
	}
}
