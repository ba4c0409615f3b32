package prometheus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
)

// invalidMetricsQL recognizes the syntax errors of VictoriaMetrics, which returns the same
// status for errors that may pass.
var invalidMetricsQL = regexp.MustCompile(`unparsed data|unknown func|invalid regexp`)

// ask sends one instant query, at the server's own now, and returns the raw
// body. The error's text begins with the reason; a body may come with it.
func ask(ctx context.Context, base, query string) (raw []byte, err error) {
	u, err := url.Parse(base)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return nil, errors.New("unreachable: prometheus_url is not an http:// or https:// URL")
	}
	u = u.JoinPath("api/v1/query")
	u.RawQuery = url.Values{"query": {query}}.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, errors.New("unreachable: cannot build a request from prometheus_url")
	}
	req.Header.Set("Accept", "application/json")
	raw, err = fetch.OK(req, "server")
	if f, ok := errors.AsType[*fetch.Failure](err); ok && f.Status == http.StatusUnprocessableEntity && invalidMetricsQL.Match(raw) {
		f.Text, f.Permanent = "invalid query: the server returned 422", true
	}
	if err != nil {
		err = fmt.Errorf("%w%s", err, said(raw))
	}
	return raw, err
}

// said is what a server's error answer says of itself, if it does.
func said(raw []byte) string {
	_, err := readSeries(raw, true)
	if text, ok := strings.CutPrefix(fmt.Sprint(err), "bad body: the server reported "); ok {
		return ": " + text
	}
	return ""
}
