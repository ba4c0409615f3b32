package cli

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// explainedFlag is the evaluation of one flag, apart from any routing decision.
type explainedFlag struct {
	Flag    string          `json:"flag"`
	Value   json.RawMessage `json:"value,omitempty"`
	Variant string          `json:"variant,omitempty"`
	Reason  string          `json:"reason"`
	Detail  []string        `json:"detail,omitempty"`
}

func explainFlag(p *decide.Program, key string, request decide.Request) (explainedFlag, error) {
	res, detail, err := p.ExplainFlag(key, request)
	out := explainedFlag{Flag: key, Variant: res.Variant, Reason: res.Reason.String(), Detail: detail}
	if errors.Is(err, decide.ErrNoFlag) {
		return out, failed("NOT_FOUND", "service %s has no flag %s", p.Service(), limits.Quote(key))
	} else if err != nil {
		return out, usage("%v", err)
	}
	if res.Value != nil {
		out.Value = json.RawMessage(res.Value.JSON())
	}
	if res.Why != "" {
		out.Detail = append(out.Detail, res.Why)
	}
	return out, nil
}

func explainValueFlags(p *decide.Program, flags []*donav1.FlagRule, request decide.Request) (all []explainedFlag, err error) {
	for _, f := range flags {
		if !flagrule.Routes(f) && !flagrule.IsSegment(f) {
			explained, err := explainFlag(p, f.Flag, request)
			if err != nil {
				return nil, err
			}
			all = append(all, explained)
		}
	}
	return all, nil
}

func (f explainedFlag) stage() decide.Stage {
	result := "selects nothing"
	if f.Value != nil {
		result = fmt.Sprintf("is %.200s", f.Value)
	} else if f.Variant != "" {
		result = "selects " + f.Variant
	}
	return decide.Stage{Name: "flag " + f.Flag, Result: result + ": " + f.Reason, Detail: f.Detail}
}
