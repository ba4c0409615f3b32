// Package httpjson is the built-in analysis plugin "http-json". It reads one number from a
// JSON API on a server that the host's administrator has configured. Package builtin registers
// it.
package httpjson

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
	"github.com/dodona-project/dodona/sdk/shared/jsonpath"
)

// Name is the plugin's name.
const Name = "http-json"

// Config is a query's configuration. It has no headers, so that a caller cannot
// override the tenant or credentials of the configured server.
type Config struct {
	URL  string `json:"url" jsonschema:"maxLength=8192,description=URL below a configured server; may contain placeholders"`
	Body string `json:"body,omitempty" jsonschema:"description=JSON text to POST; may contain placeholders. Without it the method is GET"`
	Path string `json:"path" jsonschema:"maxLength=1024,description=location of the number such as $.series[0].points[-1][1]"`
}

// Analysis implements the plugin.
type Analysis struct{}

// Configure validates a configuration.
func (Analysis) Configure(ctx context.Context, c Config) error {
	if _, err := jsonpath.Parse(c.Path); err != nil {
		return err
	}
	_, err := c.request(ctx, nil)
	return err
}

// Evaluate sends one request and returns the number without a verdict, or MISSING.
func (Analysis) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	c, _ := plugin.Config[Config](ctx)
	return c.evaluate(ctx, req), nil
}

func (c Config) evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	ctx, cancel := fetch.WithTimeout(ctx, req.GetQuery())
	defer cancel()
	r, err := c.request(ctx, req)
	if err == nil && !fetch.Configured(r.URL) {
		err = errors.New("url is not below any of plugins.analysis.http-json.servers in the host's configuration")
	}
	if err != nil {
		return fetch.Missing(&fetch.Failure{Text: "config: " + err.Error(), Permanent: true}, nil)
	}
	body, err := fetch.OK(r, "server")
	if err != nil {
		return fetch.Missing(err, body)
	}
	value, err := extract(body, c.Path)
	if err != nil {
		return fetch.Missing(err, body)
	}
	return &pluginv1.EvaluateReply{Value: value, HasValue: true, Evidence: fetch.Evidence(body)}
}

var placeholder = regexp.MustCompile(`\{\{\s*\w+\s*\}\}`)

func (c Config) request(ctx context.Context, req *pluginv1.EvaluateRequest) (*http.Request, error) {
	values := map[string]string{
		"query": req.GetQuery().GetQuery(), "service": req.GetService(), "canary": req.GetCanaryVariant(), "stable": req.GetStableVariant(),
	}
	for name, t := range map[string]time.Time{"from": req.GetStepStartedAt().AsTime(), "to": time.Now().UTC()} {
		values[name], values[name+"_ms"] = strconv.FormatInt(t.Unix(), 10), strconv.FormatInt(t.UnixMilli(), 10)
		values[name+"_rfc3339"] = t.Format(time.RFC3339)
	}
	var unknown string
	expand := func(text string, escape func(string) string) string {
		return placeholder.ReplaceAllStringFunc(text, func(match string) string {
			value, ok := values[strings.TrimSpace(strings.Trim(match, "{}"))]
			if !ok {
				unknown = match
			}
			return escape(value)
		})
	}
	target := expand(strings.ReplaceAll(placeholder.ReplaceAllStringFunc(c.URL, withoutSpaces), " ", "%20"), escapeURL)
	body, method := expand(c.Body, escapeJSON), http.MethodGet
	if c.Body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	switch {
	case unknown != "":
		return nil, fmt.Errorf("unknown placeholder %.40s", unknown)
	case err != nil || r.URL.Scheme != "http" && r.URL.Scheme != "https" || r.URL.Host == "" || r.URL.User != nil:
		return nil, errors.New("url must be an http:// or https:// URL without user info")
	case c.Body != "" && !json.Valid([]byte(body)):
		return nil, errors.New("body is not valid JSON")
	case c.Body != "":
		r.Header.Set("Content-Type", "application/json")
	}
	r.Header.Set("Accept", "application/json")
	return r, nil
}

func withoutSpaces(s string) string { return strings.ReplaceAll(s, " ", "") }

func escapeURL(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

func escapeJSON(s string) string {
	quoted, _ := json.Marshal(s)
	return string(quoted[1 : len(quoted)-1])
}
