package flags

import (
	"cmp"
	"strings"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ServerOnlyRules lets the hosts remember which flags are server-only.
func (m *Manager) ServerOnlyRules() rules.Kind {
	return rules.Kind{
		Key: Key("*", "*"), Hides: true, Numerous: true, Read: readServerOnly, Restore: m.restoreServerOnly, Describe: describeServerOnly,
		Subjects: m.subjects,
	}
}

func (m *Manager) subjects(tx store.ReadTx) (subjects []string, err error) {
	err = m.services.EachMember(tx, Index, func(service, flag string) { subjects = append(subjects, service+"/"+flag) })
	return subjects, err
}

func readServerOnly(record store.Record) ([]*rules.Rule, error) {
	var state statev1.FlagState
	if err := stored.Parse("flag", record.Value, &state); err != nil || !state.Info.GetServerOnly() {
		return nil, err
	}
	return []*rules.Rule{{Value: []byte{1}}}, nil
}

func (m *Manager) restoreServerOnly(tx store.Tx, actor, subject string, _ []*rules.Rule) error {
	return m.restore(tx, actor, subject, func(state *statev1.FlagState) {
		state.Info = cmp.Or(state.Info, new(donav1.FlagInfo))
		state.Info.ServerOnly = true
	})
}

// restore applies a rule to a flag, if that exists.
func (m *Manager) restore(tx store.Tx, actor, subject string, apply func(*statev1.FlagState)) error {
	service, flag, _ := strings.Cut(subject, "/")
	var state statev1.FlagState
	if version, err := stored.Load(tx, Key(service, flag), &state); err != nil || version == 0 {
		return err
	}
	apply(&state)
	w := Writer{manager: m, tx: tx}
	refused := w.write(actor, "", &donav1.SetFlagRequest{
		Rule: state.Rule, Info: state.Info, DisabledByFile: state.DisabledByFile, Reason: rules.RestoreReason,
	})
	if refused == nil {
		return nil
	}
	return cmp.Or(store.Save(tx, Key(service, flag), &state), refused)
}

func describeServerOnly(subject string, rule *rules.Rule) string {
	service, flag, _ := strings.Cut(subject, "/")
	if len(rule.Value) == 0 {
		return "flag " + flag + " of " + service + " is public"
	}
	return "flag " + flag + " of " + service + " is server-only"
}
