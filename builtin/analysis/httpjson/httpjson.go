// Package httpjson is the built-in analysis plugin "http-json". It reads numbers, time series
// or a status from a JSON API on a server that the host's administrator has configured.
// Package builtin registers it.
package httpjson

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
	"github.com/dodona-project/dodona/internal/text/textfile"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "http-json"

// maxRequirements limits how often a response is traversed.
const maxRequirements = 16

// Config is a query's configuration. It has no headers, so that a caller cannot
// override the tenant or credentials of the configured server. It must stay comparable.
type Config struct {
	URL     string          `json:"url" jsonschema:"maxLength=8192,description=URL below a configured server; may contain placeholders"`
	Body    string          `json:"body,omitempty" jsonschema:"description=JSON text to POST; may contain placeholders. Without it the method is GET"`
	Path    string          `json:"path,omitempty" jsonschema:"maxLength=1024,description=location of the values such as $.series[*].points[*][1]; required unless status.pass is set"`
	Server  string          `json:"server,omitempty" jsonschema:"maxLength=128,description=name of a server in the host's configuration"`
	Reduce  string          `json:"reduce,omitempty" jsonschema:"enum=last,enum=max,enum=min,enum=mean,enum=sum,description=combines the values under the last wildcard; skips nulls"`
	Default *float64        `json:"default,omitempty" jsonschema:"description=value of an empty result"`
	Require *map[string]any `json:"require,omitempty" jsonschema:"description=up to 16 paths and the values they must have; otherwise the result is MISSING"`
	Expect  any             `json:"expect,omitempty" jsonschema:"description=value or list of values at path that pass; any other is a breach. Cannot be combined with reduce or default"`
	Status  *statusCodes    `json:"status,omitempty" jsonschema:"description=HTTP status codes that decide the result"`
}

type statusCodes struct {
	Pass   []int `json:"pass,omitempty" jsonschema:"maxItems=32,minimum=200,maximum=599,description=statuses that pass with any body"`
	Breach []int `json:"breach,omitempty" jsonschema:"maxItems=32,minimum=200,maximum=599,description=statuses that are a breach; also works together with path"`
}

// Analysis implements the plugin.
type Analysis struct{}

// Configure validates a configuration.
func (Analysis) Configure(ctx context.Context, c Config) error {
	if err := c.check(); err != nil {
		return err
	}
	_, err := c.request(ctx, nil)
	return err
}

func (c Config) check() error {
	status := c.statusCodes()
	switch {
	case slices.ContainsFunc(status.Pass, func(code int) bool { return slices.Contains(status.Breach, code) }):
		return errors.New("status.pass and status.breach share a code")
	case (c.Path == "") == (len(status.Pass) == 0):
		return errors.New("set either path or status.pass")
	case c.Path == "" && (c.Reduce != "" || c.Default != nil || c.Require != nil || c.Expect != nil):
		return errors.New("reduce, default, require and expect need a path")
	case c.Path == "":
		return nil
	case c.Expect != nil && (c.Reduce != "" || c.Default != nil):
		return errors.New("expect cannot be combined with reduce or default")
	case !scalars(c.Expect):
		return errors.New("expect must be a boolean, string or number, or a list of them")
	case len(c.requirements()) > maxRequirements:
		return fmt.Errorf("require has more than %d entries", maxRequirements)
	}
	for path, want := range c.requirements() {
		if _, err := split(path); err != nil {
			return fmt.Errorf("require: %w", err)
		}
		if !scalars(want) {
			return fmt.Errorf("require: %.64s must be a boolean, string, number or null, or a list of them", path)
		}
	}
	parts, err := split(c.Path)
	if len(parts) == 1 && c.Reduce != "" {
		return errors.New("reduce needs a wildcard in path, such as $.points[*][1]")
	}
	return err
}

func (c Config) statusCodes() statusCodes { return *cmp.Or(c.Status, &statusCodes{}) }

func (c Config) requirements() map[string]any { return *cmp.Or(c.Require, new(map[string]any)) }

// Evaluate sends one request. It returns a number for the host to compare, a verdict if the
// configuration has expect or status, or MISSING.
func (Analysis) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	c, _ := plugin.Config[Config](ctx)
	return c.evaluate(ctx, req), nil
}

func (c Config) evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	q := req.GetQuery()
	ctx, cancel := fetch.WithTimeout(fetch.WithServer(ctx, c.Server), q)
	defer cancel()
	r, err := c.request(ctx, req)
	switch {
	case err != nil:
	case !fetch.Configured(r):
		err = errors.New("url is not below any of plugins.analysis.http-json.servers in the host's configuration")
	case c.Path != "" && c.Expect == nil && q.GetNoMaxValue() && !q.GetHasMinValue():
		err = errors.New("the query has no bound: set max_value or min_value, or expect in its config")
	}
	if err != nil {
		return fetch.Missing(&fetch.Failure{Text: "config: " + err.Error(), Permanent: true}, nil)
	}
	body, err := fetch.OK(r, "server")
	reply, err := c.reply(q, body, err)
	if err != nil {
		return fetch.Missing(err, body)
	}
	reply.Detail, reply.Evidence = fetch.Line(reply.Detail), fetch.Evidence(body)
	return reply
}

// reply interprets the results of fetch.OK.
func (c Config) reply(q *donav1.AnalysisQuery, body []byte, failed error) (*pluginv1.EvaluateReply, error) {
	status := http.StatusOK
	if f, ok := errors.AsType[*fetch.Failure](failed); ok {
		status = f.Status
	}
	returned := fmt.Sprintf("the server returned %d", status)
	switch {
	case slices.Contains(c.statusCodes().Breach, status):
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: returned}, nil
	case slices.Contains(c.statusCodes().Pass, status):
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Detail: returned}, nil
	case failed == nil && c.Path == "":
		return nil, errors.New("status: " + returned + ", which is in neither status.pass nor status.breach")
	}
	var doc any
	isJSON := json.Unmarshal(textfile.DecodeUnchecked(body), &doc) == nil
	switch {
	case failed != nil:
		return nil, fetch.WithCause(failed, message(doc), body)
	case !isJSON:
		return nil, errors.New("bad body: not JSON")
	}
	return c.measure(q, doc)
}
