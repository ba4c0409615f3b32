package adapter

import (
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// settingFaults are the reasons for rejecting a plan that do not depend on its candidates. Any
// other failure of a trial proves nothing, because a strategy may require real endpoints.
var settingFaults = []string{"algorithm", "choices", "field_of_other_algorithm", "hash", "max_load_percent"}

// ValidateForService is like Validate, but also compiles a plan for one sample endpoint. If no
// service could use that plan, the error wraps planner.ErrUnusable.
func (s *Strategies) ValidateForService(ctx context.Context, name string, config *structpb.Struct) error {
	if err := s.Validate(ctx, name, config); err != nil {
		return err
	}
	_, _, err := s.Compile(ctx, name, config, &pluginv1.CompileRequest{
		Scope:      "service/dona-trial",
		Candidates: []*pluginv1.Candidate{{Id: "sample", Variant: "v1", Weight: 100}},
	})
	var invalid *plugins.AnswerError
	if !errors.As(err, &invalid) || !slices.Contains(settingFaults, invalid.Reason) {
		return nil
	}
	unusable := &refusal.Error{
		Kind: refusal.Invalid, Field: "strategy_config", Cause: planner.ErrUnusable,
		Text: "makes " + limits.Quote(name) + " return a plan that a service cannot use: " + invalid.Detail,
	}
	if config == nil {
		unusable.Field = "strategy"
		unusable.Text = limits.Quote(name) + " returns a plan that a service cannot use: " + invalid.Detail
	}
	if strings.Contains(invalid.Detail, "SOURCE_HEADER") {
		unusable.Text += "; to hash a header, hash an attribute and set it with dona proxy --attribute-header NAME=HEADER"
	}
	return unusable
}
