package fsck

import (
	"context"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/fsck/rulekinds"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
)

// RuleWarnings compares a recovered store with the copy of the rules in a stopped host's data
// directory. It names the rules that the host will write back, or reports that there is no copy.
func RuleWarnings(ctx context.Context, st store.Store, dataDir string) []string {
	kinds := rulekinds.All(service.New(st, nil, ""), nil)
	warnings, err := rules.Preview(ctx, st, kinds, identity.OpenRules(dataDir, hclog.NewNullLogger()))
	if err != nil {
		return []string{"cannot compare this data with the host's copy of the rules: " + err.Error()}
	}
	return warnings
}
