package match

import (
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestVersionErrorsShowTheAcceptedForm(t *testing.T) {
	for value, want := range map[string]string{"latest": "one to four numbers", "24.04": `write "24.4.0"`} {
		_, err := new(Compiler).Condition(&donav1.Condition{Operator: donav1.Condition_OPERATOR_SEMVER_GE, Values: []string{value}})
		if err == nil || !strings.Contains(err.Text, want) {
			t.Errorf("%s: got %v, want %q", value, err, want)
		}
	}
}
