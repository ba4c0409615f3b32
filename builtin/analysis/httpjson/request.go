package httpjson

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/spec/placeholder"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// spacedPlaceholder matches the placeholders whose spaces must not be encoded in a URL.
var spacedPlaceholder = regexp.MustCompile(`\{\{\s*[\w.-]+\s*\}\}`)

// request expands the placeholders and builds the HTTP request.
func (c Config) request(ctx context.Context, req *pluginv1.EvaluateRequest) (*http.Request, error) {
	values := placeholder.Values(req, time.Now())
	values["query"] = req.GetQuery().GetQuery() // the host has expanded it
	target := strings.ReplaceAll(spacedPlaceholder.ReplaceAllStringFunc(c.URL, withoutSpaces), " ", "%20")
	target, urlErr := placeholder.Expand(target, values, escapeURL)
	body, bodyErr := placeholder.Expand(c.Body, values, escapeJSON)
	if err := cmp.Or(urlErr, bodyErr); err != nil {
		return nil, err
	}
	method := http.MethodGet
	if c.Body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	switch {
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
