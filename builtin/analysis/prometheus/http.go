package prometheus

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/builtin/internal/fetch"
)

// invalidMetricsQL recognizes the syntax errors of VictoriaMetrics, which returns the same
// status for errors that may pass.
var invalidMetricsQL = regexp.MustCompile(`unparsed data|unknown func|invalid regexp`)

// ask sends one instant query and returns the raw body. If at is nil, the server uses its own
// clock. The error's text begins with the reason; a body may come with it.
func ask(ctx context.Context, base, query string, at *timestamppb.Timestamp) (raw []byte, err error) {
	u, err := url.Parse(base)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
		return nil, errors.New("unreachable: prometheus_url is not an http:// or https:// URL")
	}
	u = u.JoinPath("api/v1/query")
	params := url.Values{"query": {query}}
	if at != nil {
		params.Set("time", fmt.Sprintf("%d.%03d", at.Seconds, at.Nanos/1e6))
	}
	u.RawQuery = params.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, errors.New("unreachable: cannot build a request from prometheus_url")
	}
	req.Header.Set("Accept", "application/json")
	raw, err = fetch.OK(req, "server")
	if f, ok := errors.AsType[*fetch.Failure](err); ok && f.Status == http.StatusUnprocessableEntity && invalidMetricsQL.Match(raw) {
		f.Text, f.Permanent = "invalid query: the server returned 422", true
	}
	if err == nil {
		return raw, nil
	}
	return raw, fetch.WithCause(err, reportedError(raw), raw)
}

// reportedError returns the error in a response that has the API's own format, or "".
func reportedError(raw []byte) string {
	_, err := readSeries(raw, true)
	_, text, _ := strings.Cut(fmt.Sprint(err), "bad body: the server reported ")
	return text
}
