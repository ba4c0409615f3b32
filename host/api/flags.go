package api

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// These keep a response within gRPC's default limit of 4 MiB.
const (
	exactFlagBytes  = 256 << 10 // the long lists of a larger flag are abridged
	definitionBytes = 1 << 20   // a longer text is omitted
	changePageBytes = 1 << 20   // a page ends after the change that exceeds this
)

// flagsServer serves dona.v1.Flags.
type flagsServer struct {
	donav1.UnimplementedFlagsServer
	c *ControlPlane // nil while the host waits for its store, when the guard rejects all calls
}

func (s *flagsServer) ListFlags(ctx context.Context, req *donav1.ListFlagsRequest) (*donav1.ListFlagsReply, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	var states []*statev1.FlagState
	reply, wall := &donav1.ListFlagsReply{}, s.c.Wall()
	err := s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if states, err = s.selectFlags(tx, req); err != nil {
			return err
		}
		if reply.Flags, err = flags.Details(tx, states, wall); err != nil {
			return err
		}
		variants, err := service.LoadVariantAvailability(tx, s.c.Plane, req.Service)
		if err != nil {
			return corruption.Ignore(err) // the flags are still readable
		}
		for i, state := range states {
			reply.Flags[i].UnavailableVariants = variants.Unavailable(state.Rule)
		}
		return nil
	})
	if err == nil && req.Flag != "" {
		reply.Flags[0].Definition, reply.Flags[0].DefinitionJson = renderFlag(states[0].Rule, states[0].Info)
	}
	return reply, err
}

func (s *flagsServer) selectFlags(tx store.ReadTx, req *donav1.ListFlagsRequest) ([]*statev1.FlagState, error) {
	if exists, err := s.c.Plane.Exists(tx, req.Service); !exists {
		return nil, cmp.Or[error](err, refusal.New(refusal.NotFound, "service %s not found", req.Service))
	}
	if req.Flag == "" {
		return flags.States(tx, req.Service)
	}
	flag, err := flags.State(tx, req.Service, req.Flag)
	return []*statev1.FlagState{flag}, err
}

// ListFlagChanges uses the first number of the next page as its page token.
func (s *flagsServer) ListFlagChanges(ctx context.Context, req *donav1.ListFlagChangesRequest) (*donav1.ListFlagChangesReply, error) {
	size, err := pageSize(req.PageSize)
	if err != nil {
		return nil, err
	}
	first, err := strconv.ParseUint(req.PageToken, 10, 64)
	if err != nil && req.PageToken != "" {
		return nil, refusal.Field("page_token", "is invalid; omit it to start from the first page")
	}
	var changes []*statev1.FlagChangeRecord
	err = s.c.Store.View(ctx, func(tx store.ReadTx) (err error) {
		changes, err = flags.History(tx, req.Service, req.Flag)
		return err
	})
	reply := &donav1.ListFlagChangesReply{}
	for _, c := range slices.DeleteFunc(changes, func(c *statev1.FlagChangeRecord) bool { return req.PageToken != "" && c.Number > first }) {
		if len(reply.Changes) == size || proto.Size(reply) > changePageBytes {
			reply.NextPageToken = strconv.FormatUint(c.Number, 10)
			break
		}
		reply.Changes = append(reply.Changes, flagChange(c))
	}
	return reply, err
}

func (s *flagsServer) RevertFlag(ctx context.Context, req *donav1.RevertFlagRequest) (*donav1.FlagChange, error) {
	change, notes, err := s.c.Plane.Flags.Revert(ctx, actor(ctx), req)
	if err != nil {
		return nil, err
	}
	return flagChange(change, notes...), nil
}

func (s *flagsServer) DeleteFlagHistory(ctx context.Context, req *donav1.DeleteFlagHistoryRequest) (*donav1.Empty, error) {
	return &donav1.Empty{}, s.c.Plane.Flags.DeleteHistory(ctx, actor(ctx), req)
}

func (s *flagsServer) PasteIntoRule(_ context.Context, req *donav1.PasteIntoRuleRequest) (*donav1.PasteIntoRuleReply, error) {
	if err := refusal.Check("service", limits.Service(req.Service)); err != nil {
		return nil, err
	}
	return flags.Paste(req)
}

func flagChange(c *statev1.FlagChangeRecord, notes ...string) *donav1.FlagChange {
	if c.Action == "" {
		notes = append(notes, "the record of this change is corrupt")
	}
	before, after := flags.JoinDefinition(c.Before), flags.JoinDefinition(c.After)
	if !slices.Equal(c.Before.GetListsSha256(), c.After.GetListsSha256()) {
		notes = append(notes, apply.ListChanges(before, after)...)
	}
	text := func(d *statev1.FlagDefinition, rule *donav1.FlagRule) string {
		if d != nil && rule == nil {
			return "# The rules of this definition were not kept.\n"
		}
		asYAML, _ := renderFlag(rule, d.GetInfo())
		return asYAML
	}
	return &donav1.FlagChange{
		Number: c.Number, UnixMs: c.UnixMs, Actor: c.Actor, Reason: c.Reason, Action: c.Action, Before: text(c.Before, before), After: text(c.After, after), Notes: notes,
	}
}

func renderFlag(rule *donav1.FlagRule, info *donav1.FlagInfo) (asYAML, asJSON string) {
	if proto.Size(rule) > exactFlagBytes {
		rule = flagrule.Abridge(rule)
	}
	if asYAML, asJSON = apply.RenderFlag(rule, info); max(len(asYAML), len(asJSON)) > definitionBytes {
		return "# This definition is too large to show.\n", ""
	}
	return asYAML, asJSON
}
