package fetch

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"google.golang.org/protobuf/types/known/durationpb"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// maxRetryAfter caps how long a server can leave a canary unmeasured.
const maxRetryAfter = 5 * time.Minute

// A Failure is an error of the backend, as opposed to an absence of data.
type Failure struct {
	Text       string
	Status     int  // of a complete response; otherwise 0
	Permanent  bool // the query or the credentials must change
	RetryAfter time.Duration
}

func (f *Failure) Error() string { return f.Text }

func transportFailure(err error) *Failure {
	if denied, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		return tokenFailure(denied)
	}
	var unverified *tls.CertificateVerificationError
	text := cause(err)
	rejected := strings.Contains(text, "remote error: tls:") && strings.Contains(text, "certificate")
	return &Failure{Text: "unreachable: " + text, Permanent: rejected || errors.As(err, &unverified)}
}

// tokenFailure reports only the error code, because the response may repeat credentials.
func tokenFailure(e *oauth2.RetrieveError) *Failure {
	status := e.Response.StatusCode
	f := &Failure{Text: fmt.Sprintf("oauth2: the token endpoint returned %d", status)}
	f.Permanent = status < http.StatusInternalServerError && status != http.StatusTooManyRequests && status != http.StatusRequestTimeout
	var body struct{ Error string }
	if json.Unmarshal(e.Body, &body) == nil && body.Error != "" {
		f.Text += ": " + body.Error
	}
	return f
}

// OK is Do for requests that must return status 200. peer names the server in errors.
func OK(req *http.Request, peer string) ([]byte, error) {
	body, status, header, err := send(req)
	if err != nil || status == http.StatusOK {
		return body, err
	}
	f, reason := &Failure{Status: status, Permanent: true}, "unreachable"
	switch status {
	case http.StatusBadRequest:
		reason = "invalid query"
	case http.StatusUnauthorized, http.StatusForbidden:
		reason = "unauthorized"
	default:
		f.Permanent = false
	}
	f.Text = fmt.Sprintf("%s: the %s returned %d", reason, peer, status)
	if seconds, err := strconv.ParseUint(header.Get("Retry-After"), 10, 31); err == nil {
		f.RetryAfter = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header.Get("Retry-After")); err == nil {
		f.RetryAfter = time.Until(at)
	}
	return body, f
}

// Missing is the reply for a measurement that failed with err.
func Missing(err error, body []byte) *pluginv1.EvaluateReply {
	r := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: Line(err.Error()), Evidence: Evidence(body)}
	if f, ok := errors.AsType[*Failure](err); ok {
		r.BackendError, r.InvalidQuery = true, f.Permanent
		if f.RetryAfter > 0 {
			r.RetryAfter = durationpb.New(min(f.RetryAfter, maxRetryAfter))
		}
	}
	return r
}

// WithTimeout applies a query's timeout.
func WithTimeout(ctx context.Context, q *donav1.AnalysisQuery) (context.Context, context.CancelFunc) {
	if ms := q.GetTimeoutMs(); ms > 0 {
		return context.WithTimeout(ctx, time.Duration(ms)*time.Millisecond)
	}
	return context.WithTimeout(ctx, Timeout)
}
