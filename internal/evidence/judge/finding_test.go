package judge

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// The totals must match an access log, which also has the responses that are no evidence either way.
func TestDescribeCountsOtherErrors(t *testing.T) {
	for want, counts := range map[string]Counts{
		"for 9 of 10 requests on v2, and 0 of 5 on v1; users affected: 2":                                      {Failed: 9, Worked: 1, OldWorked: 5},
		"for 15 of 249 requests on v2; users affected: 2; other errors on v2: 234":                             {Failed: 15, Other: 234},
		"for 9 of 9 requests on v2, and 0 of 7 on v1; users affected: 2; other errors on v1: 2":                {Failed: 9, OldWorked: 5, OldOther: 2},
		"10 requests on v2, and 0 of 2 on v1; users affected: 2; other errors on v2: 1; other errors on v1: 2": {Failed: 9, Other: 1, OldOther: 2},
	} {
		f := Finding{Name: save, Symptom: classify.Failure, Code: "500", Clients: 2, Counts: counts}
		if got := f.Describe("v2", "v1"); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end with %q", got, want)
		}
	}
}
