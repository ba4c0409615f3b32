package flagcmd

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// writeFlag sends the request that replaces old, which may be nil. A host treats a request that
// repeats a disabled rule, without a FlagInfo, as a kill switch that service files cannot undo.
// writeFlag sends such a request for a disabled flag only if the user passed --disabled.
func writeFlag(c *cliapp.Conn, request *donav1.SetFlagRequest, old *donav1.FlagRule, explicit bool) error {
	rule := request.Rule
	send := func(request *donav1.SetFlagRequest) error {
		_, err := cliapp.Call(c, flagrule.Describe(rule.Flag), c.Control.SetFlag, request)
		return err
	}
	if !rule.Disabled || !old.GetDisabled() {
		return send(request)
	}
	stored := proto.CloneOf(old)
	stored.Version = 0
	repeats := request.Info == nil && proto.Equal(stored, rule)
	switch {
	case repeats && !explicit:
		detail, err := flagDetail(c, "flag set", rule.Service, rule.Flag)
		if err != nil {
			return err
		}
		request = proto.CloneOf(request)
		request.Info = cmp.Or(detail.GetInfo(), &donav1.FlagInfo{})
		return send(request)
	case repeats || !explicit:
		return send(request)
	}
	if err := send(request); err != nil {
		return err
	}
	reply, err := c.Status(rule.Service)
	if err != nil {
		return err
	}
	now := findFlag(reply.GetConfig().GetFlags(), rule.Flag)
	if now == nil { // the caller reports that
		return nil
	}
	now.Disabled = true
	return send(&donav1.SetFlagRequest{Rule: now, ExpectedVersion: now.Version, Reason: request.Reason})
}
