package flagrule

import (
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func comparesVersions(op donav1.Condition_Operator) bool {
	return strings.HasPrefix(op.String(), "OPERATOR_SEMVER_")
}
