package service

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// flagServices implements [flags.Services].
type flagServices struct{ plane *Plane }

func (s flagServices) Touch(tx store.Tx, service string, flag flags.Change) error {
	if flag.After != nil && flagrule.Routes(flag.After) {
		if err := records.RejectTCP(tx, service, "routing flags"); err != nil {
			return err
		}
	}
	c := change{urgent: flag.Urgent, recount: flag.Corrupt, configured: flag.After != nil}
	switch {
	case flag.After == nil:
		c.flags, c.bytes = -1, -flagBytes(flag.Before)
	case flag.Before == nil && !flag.Corrupt:
		c.flags, c.bytes = 1, flagBytes(flag.After)
	default:
		c.bytes = flagBytes(flag.After) - flagBytes(flag.Before)
	}
	return s.plane.touch(tx, service, c)
}

func (flagServices) EachMember(tx store.ReadTx, index func(service string) string, fn func(service, member string)) error {
	return eachMember(tx, index, fn)
}

// flagBytes is what a stored rule, which has no version, adds to the snapshot.
func flagBytes(rule *donav1.FlagRule) int { return elementBytes(proto.Size(rule) + maxVersionBytes) }
