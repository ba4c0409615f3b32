package fetch

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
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

// OK sends a request that must return status 200. peer names the server in errors.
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
	if f.Permanent && status != http.StatusUnauthorized && Temporary(header.Get("X-Amzn-Errortype")+" "+string(body)) {
		f.Permanent, reason = false, "unreachable"
	}
	f.Text = fmt.Sprintf("%s: the %s returned %d", reason, peer, status)
	if f.RetryAfter = waitTime(header.Get("Retry-After")); status == http.StatusTooManyRequests {
		f.RetryAfter = cmp.Or(f.RetryAfter, waitTime(header.Get("X-Ratelimit-Reset")), waitTime(header.Get("Ratelimit-Reset")))
	}
	return body, f
}

// waitTime reads a header with seconds, a Unix time or an HTTP date. It returns 0 for anything else.
func waitTime(value string) time.Duration {
	const earliestUnixTime = 1e9
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil && seconds < earliestUnixTime {
		return time.Duration(seconds) * time.Second
	} else if err == nil {
		return time.Until(time.Unix(int64(seconds), 0))
	}
	if at, err := http.ParseTime(value); err == nil {
		return time.Until(at)
	}
	return 0
}

var (
	temporaryError = regexp.MustCompile(`(?i)\b(throttl(ed|ing)(exception)?|rate (limit )?exceeded|(request|rate)limitexceeded|too[ _]?many[ _]?requests|time ?out|timed out|deadline exceeded|try again later|temporarily)\b`)
	// The message of a syntax error may quote the query, which can contain any word.
	syntaxError = regexp.MustCompile(`(?i)pars(e|ing)|syntax|bad_data`)
)

// Temporary reports whether an error message describes throttling or a timeout. Vendors send
// those with any status, including 200 and 400.
func Temporary(message string) bool {
	return temporaryError.MatchString(message) && !syntaxError.MatchString(message)
}

// maxCause is the size of the largest body that WithCause quotes. It never shortens one, because
// the host cannot mask a part of a secret.
const maxCause = 400

// WithCause adds the server's explanation to an error of OK: message, or else a short body that
// is not a web page.
func WithCause(err error, message string, body []byte) error {
	text := strings.TrimSpace(string(body))
	if f, ok := errors.AsType[*Failure](err); ok && f.Status != 0 && len(text) <= maxCause && !strings.Contains(strings.ToLower(text), "<html") {
		message = cmp.Or(message, text)
	}
	if message == "" {
		return err
	}
	return fmt.Errorf("%w: %s", err, message)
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
