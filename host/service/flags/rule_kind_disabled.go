package flags

import (
	"strings"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The values of the rule that a flag is disabled.
const (
	killed  = "killed"
	byFile  = "file"
	deleted = "deleted"
)

// DisabledRules lets the hosts remember which flags are disabled. They never enable a flag again, because
// the restored definition may be the one for which it was disabled. A deleted flag returns disabled.
func (m *Manager) DisabledRules() rules.Kind {
	return rules.Kind{
		Key: rules.Second + Key("*", "*"), Hides: true, Numerous: true, Subjects: m.subjects,
		Read: readDisabled, Deleted: ruleOfDeleted, Restore: m.restoreDisabled, Describe: describeDisabled,
	}
}

func readDisabled(record store.Record) ([]*rules.Rule, error) {
	var state statev1.FlagState
	if err := stored.Parse("flag", record.Value, &state); err != nil || !state.Rule.GetDisabled() {
		return nil, err
	}
	if state.DisabledByFile {
		return []*rules.Rule{{Value: []byte(byFile)}}, nil
	}
	return []*rules.Rule{{Value: []byte(killed)}}, nil
}

func ruleOfDeleted(subject string) *rules.Rule {
	if _, flag, _ := strings.Cut(subject, "/"); strings.HasPrefix(flag, flagrule.SegmentPrefix) {
		return nil // the restored flags may require it
	}
	return &rules.Rule{Value: []byte(deleted)}
}

func (m *Manager) restoreDisabled(tx store.Tx, actor, subject string, lost []*rules.Rule) error {
	return m.restore(tx, actor, subject, func(state *statev1.FlagState) {
		if state.Rule != nil {
			state.Rule.Disabled, state.DisabledByFile = true, string(lost[0].Value) == byFile
		}
	})
}

func describeDisabled(subject string, rule *rules.Rule) string {
	service, flag, _ := strings.Cut(subject, "/")
	switch string(rule.Value) {
	case "":
		return "flag " + flag + " of " + service + " is enabled"
	case deleted:
		return "flag " + flag + " of " + service + " is disabled, because it was deleted"
	}
	return "flag " + flag + " of " + service + " is disabled"
}
