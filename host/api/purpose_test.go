package api

import (
	"path"
	"regexp"
	"testing"

	"github.com/dodona-project/dodona/host/api/admission"
)

// The name of a method must agree with the purpose that its roles imply.
func TestPurposesMatchTheNamesOfMethods(t *testing.T) {
	reads := regexp.MustCompile(`^(Get|List|Read|Tail|Check|Backup|Diff|Export|Explain|Evaluate|Watch|Paste)`)
	traffic := regexp.MustCompile(`^(Register(Endpoint|Worker|Checker)|Report|(Claim|Renew)Tests|Acknowledge|Stream|IssueSvid|Sync(Endpoints|Plugins)|Extract|` +
		`Watch(Config|Ingress|Callers|Variant|Snapshots)|CheckerHeartbeat|GetDrainStatus|ListSyncedEndpoints|ListProbeConfigs|ReadPluginArtifact)`)
	for method, rule := range Policy {
		want := admission.Change
		switch name := path.Base(method); {
		case rule.DevOnly:
			continue
		case traffic.MatchString(name):
			want = admission.Traffic
		case reads.MatchString(name):
			want = admission.Read
		}
		if got := purposeOf(method, rule); got != want {
			t.Errorf("%s has the purpose %d, want %d", method, got, want)
		}
	}
}
