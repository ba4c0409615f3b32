package prometheus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/spec/placeholder"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
)

// Config is what a query's config may hold; all of it is optional. Numerator
// and Denominator go together and take the place of the query: the value is
// their quotient.
type Config struct {
	// AllowPartial takes answers that come with warnings, such as those of a
	// federation that did not reach everybody.
	AllowPartial bool `json:"allow_partial,omitempty" jsonschema:"description=accept responses that contain warnings or isPartial"`
	// Numerator is an instant query; no series counts as 0.
	Numerator string `json:"numerator,omitempty" jsonschema:"description=instant query for the numerator of a ratio; an empty result counts as 0. Requires denominator and replaces the check's query"`
	// Denominator is an instant query; no series is MISSING.
	Denominator string `json:"denominator,omitempty" jsonschema:"description=instant query for the denominator of a ratio; an empty result is MISSING. Requires numerator"`
	// MinDenominator is what the denominator must reach for the quotient to mean
	// anything; whatever it is, the denominator must be above 0.
	MinDenominator float64 `json:"min_denominator,omitempty" jsonschema:"description=a denominator below this is MISSING; requires both queries,minimum=0"`
	// AllSeries accepts several series and requires each to be within the bounds.
	AllSeries bool `json:"all_series,omitempty" jsonschema:"description=accept several series and require each to be within the bounds"`
	// Server selects one of the named servers in the host's configuration.
	Server string `json:"server,omitempty" jsonschema:"maxLength=128,description=name of a server in the host's configuration"`
}

// Evaluate asks the server and returns its value without a verdict, or MISSING,
// or BREACH for plus infinity. The error is always nil: a failure to measure is
// an answer. Safe for concurrent use.
func Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	q := req.GetQuery()
	config, err := parseConfig(q.GetConfig())
	if err != nil {
		return fetch.Missing(fmt.Errorf("config: %w", err), nil), nil
	}
	ctx, cancel := fetch.WithTimeout(fetch.WithServer(ctx, config.Server), req.GetQuery())
	defer cancel()
	if config.Numerator != "" {
		// The host rejects unknown placeholders when a rollout starts, and expands only the query.
		values := placeholder.Values(req, time.Now())
		config.Numerator, _ = placeholder.Expand(config.Numerator, values, nil)
		config.Denominator, _ = placeholder.Expand(config.Denominator, values, nil)
		return ratio(ctx, req, config), nil
	}
	points, raw, err := config.query(ctx, req, q.GetQuery())
	if err != nil {
		return fetch.Missing(err, raw), nil
	}
	return config.reply(q, points, raw), nil
}

func (c Config) query(ctx context.Context, req *pluginv1.EvaluateRequest, promQL string) (points []point, raw []byte, err error) {
	if raw, err = ask(ctx, req.GetQuery().GetPrometheusUrl(), promQL, req.GetReplayUntil()); err == nil {
		points, err = readSeries(raw, c.AllowPartial)
	}
	return points, raw, err
}

func parseConfig(s *structpb.Struct) (c Config, err error) {
	if s == nil {
		return c, nil
	}
	data, err := s.MarshalJSON()
	if err != nil {
		return c, errors.New("cannot be read")
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return c, err
	}
	return c, c.Check()
}

// Check says what is wrong with a configuration that fits the schema.
func (c Config) Check() error {
	switch {
	case (c.Numerator == "") != (c.Denominator == ""):
		return errors.New("numerator and denominator must be set together")
	case math.IsNaN(c.MinDenominator) || c.MinDenominator < 0:
		return errors.New("min_denominator is negative")
	case c.MinDenominator > 0 && c.Denominator == "":
		return errors.New("min_denominator requires numerator and denominator")
	}
	return nil
}

// ratio evaluates the paired form. A healthy service has no error series at
// all, so an absent numerator is 0; without traffic nothing is known, so an
// absent or small denominator is MISSING.
func ratio(ctx context.Context, req *pluginv1.EvaluateRequest, config Config) *pluginv1.EvaluateReply {
	lower, lowerRaw, err := config.query(ctx, req, config.Denominator)
	if err != nil {
		err = fmt.Errorf("denominator: %w", err)
	} else if len(lower) == 1 {
		err = config.checkDenominator(lower[0].value)
	}
	if err != nil {
		reply := fetch.Missing(err, lowerRaw)
		if req.GetPreflight() && !reply.BackendError { // there is no traffic yet, but the numerator must be valid
			if _, raw, err := config.query(ctx, req, config.Numerator); err != nil {
				return fetch.Missing(fmt.Errorf("numerator: %w", err), raw)
			}
		}
		return reply
	}
	upper, upperRaw, err := config.query(ctx, req, config.Numerator)
	both := bytes.Join([][]byte{upperRaw, lowerRaw}, []byte("\n"))
	if err != nil && !errors.Is(err, errNoSeries) {
		return fetch.Missing(fmt.Errorf("numerator: %w", err), both)
	}
	ratios, err := config.divide(upper, lower)
	if err != nil {
		return fetch.Missing(err, both)
	}
	reply := config.reply(req.GetQuery(), ratios, both)
	if len(upper) == 0 && req.GetDryRun() && reply.HasValue {
		reply.Detail = "the numerator matched no series and counts as 0, as a mistyped one would"
	}
	return reply
}
