package service

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// SetsOpenPaths reports whether a request replaces the paths that require no identity.
func SetsOpenPaths(req *donav1.SetServicePolicyRequest) bool {
	return req.ClearOpenPaths || len(req.OpenPaths) > 0
}

func checkOpenPaths(req *donav1.SetServicePolicyRequest) (err error) {
	if req.ClearOpenPaths && len(req.OpenPaths) > 0 {
		return refusal.Field("clear_open_paths", "cannot be combined with open_paths")
	}
	if len(req.OpenPaths) > limits.OpenPathsPerService {
		return refusal.Field("open_paths", "has %d paths: the limit is %d", len(req.OpenPaths), limits.OpenPathsPerService)
	}
	for i, path := range req.OpenPaths {
		err = cmp.Or(err, refusal.Check(fmt.Sprintf("open_paths[%d]", i), limits.OpenPath(path)))
	}
	return err
}

// checkHasPaths rejects open paths for a TCP service.
func checkHasPaths(tx store.ReadTx, req *donav1.SetServicePolicyRequest) error {
	if len(req.OpenPaths) == 0 {
		return nil
	}
	record, err := connections.Load(tx, req.Service)
	if err == nil && record.Tcp != nil {
		return &refusal.Error{Kind: refusal.Precondition, Field: "open_paths", Text: "cannot be set for a TCP service"}
	}
	return err
}

// OpenPathRules lets the hosts keep a copy of each service's open paths.
func OpenPathRules(p *Plane) rules.Kind {
	restore := func(tx store.Tx, actor, service string, lost []*rules.Rule) error {
		paths := strings.Fields(string(lost[0].Value))
		return p.restorePolicy(tx, actor, &donav1.SetServicePolicyRequest{Service: service, OpenPaths: paths, ClearOpenPaths: len(paths) == 0})
	}
	return rules.Kind{Key: rules.Second + policyKey("*"), Read: readOpenPaths, Restore: restore, Describe: describeOpenPaths}
}

func readOpenPaths(record store.Record) ([]*rules.Rule, error) {
	var state statev1.Policy
	if err := stored.Parse("policy", record.Value, &state); err != nil || len(state.Policy.GetOpenPaths()) == 0 {
		return nil, err
	}
	return []*rules.Rule{{Value: []byte(strings.Join(state.Policy.OpenPaths, " "))}}, nil
}

func describeOpenPaths(service string, rule *rules.Rule) string {
	if len(rule.Value) == 0 {
		return service + " has no open paths"
	}
	return "the open paths of " + service + " are " + stored.Abridge(strings.Fields(string(rule.Value)))
}
