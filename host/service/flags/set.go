package flags

import (
	"cmp"
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Set sets or deletes a flag. The same rule again changes nothing and
// writes no entry, except that it turns a flag that a service file disabled into
// a kill switch if the request has no FlagInfo. Refusals: Invalid, NotFound (delete), Precondition
// (expected_version is not current, another type, invalid references), Exhausted (limits).
func (m *Manager) Set(ctx context.Context, actor string, req *donav1.SetFlagRequest) error {
	if err := Check(req); err != nil {
		return err
	}
	req = proto.CloneOf(req)
	rule := req.Rule
	flagrule.Mark(rule)
	rule.Version = 0                 // set when the flag is read
	if req.Delete || rule.Disabled { // a kill switch
		ctx = replication.Urgent(ctx)
	}
	return m.Transact(ctx, store.Hard, func(tx store.Tx, w *Writer) error {
		var old statev1.FlagState
		version, _, err := stored.LoadOld(tx, Key(rule.Service, rule.Flag), &old)
		if err != nil {
			return err
		}
		if req.Delete && version == 0 {
			return errNoFlag(rule.Service, rule.Flag)
		}
		if err := checkFlagVersion(rule.Flag, req.ExpectedVersion, version); err != nil {
			return err
		}
		write := &donav1.SetFlagRequest{
			Rule: rule, Info: req.Info, Delete: req.Delete, Reason: req.Reason, DisabledByFile: req.DisabledByFile || old.DisabledByFile,
		}
		disablesAgain := req.Info == nil && !req.DisabledByFile && proto.Equal(old.Rule, rule)
		switch {
		case req.Delete:
			err = checkUnreferenced(tx, rule.Service, rule.Flag)
		case disablesAgain && old.DisabledByFile:
			write.DisabledByFile = false
		case proto.Equal(old.Rule, rule) && sameInfo(old.Info, cmp.Or(req.Info, old.Info)):
			return nil
		default:
			err = checkUpdate(tx, old.Rule, rule)
		}
		if err != nil {
			return err
		}
		return w.write(actor, "", write)
	})
}

func sameInfo(a, b *donav1.FlagInfo) bool {
	return proto.Size(a)+proto.Size(b) == 0 || proto.Equal(a, b)
}

func errNoFlag(service, key string) error {
	return refusal.New(refusal.NotFound, "service %s has no %s", service, quoteKey(key))
}

func checkFlagVersion(key string, expected, version uint64) error {
	if expected == 0 || expected == version {
		return nil
	}
	if version == 0 {
		return refusal.New(refusal.Precondition, "%s was deleted since you read it", quoteKey(key))
	}
	return errChanged(key)
}

func errChanged(key string) error {
	return refusal.New(refusal.Precondition, "%s was changed since you read it; review that change, and try again", quoteKey(key))
}

func quoteKey(key string) string {
	if name, segment := strings.CutPrefix(key, flagrule.SegmentPrefix); segment {
		return "segment " + limits.Quote(name)
	}
	return "flag " + limits.Quote(key)
}
