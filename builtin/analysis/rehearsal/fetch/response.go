package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Response is the result of a request and its redirects.
type Response struct {
	Endpoint  string
	Requested *url.URL
	URL       *url.URL // that gave the status
	Redirect  *url.URL // a target that was not followed
	// Unfollowed is the target of a refresh that was not followed. The page itself has succeeded.
	Unfollowed *url.URL
	// Permanent reports whether there are redirects, each with status 301 or 308 or by a page's own refresh.
	Permanent bool
	Refreshed bool // a page that works has led to URL
	requests  int
	Latency   time.Duration

	Err     error
	Status  int
	Symptom classify.Symptom
	// Excused and ExcusedRedirect report whether success_statuses has the last status, or that of a redirect.
	Excused, ExcusedRedirect bool

	header    http.Header
	MediaType string
	Body      []byte
	Truncated bool
	length    int64 // of the whole body, or -1 if that is unknown
	isHEAD    bool

	document        *markup.Document
	endsAtLoginForm bool
}

// Succeeded reports whether the response has content to compare.
func (r *Response) Succeeded() bool { return r.Symptom == classify.None && r.Status/100 == 2 }

// Unreachable reports whether no connection could be made.
func (r *Response) Unreachable() bool { return errors.As(r.Err, &dialError{}) }

// SpeaksOtherProtocol reports whether the server replied with something else than HTTP/1, such as gRPC.
func (r *Response) SpeaksOtherProtocol() bool {
	isMalformed := r.Err != nil && strings.Contains(r.Err.Error(), "malformed HTTP") // net/http has no value for it
	return isMalformed || errors.Is(r.Err, errNoHTTP1)
}

// RateLimited reports whether the rehearsal's own requests kept it from seeing the page.
func (r *Response) RateLimited() bool {
	return r.Status == http.StatusTooManyRequests && r.Symptom != classify.Failure
}

// Throttled includes status 503, which a rate limiter such as nginx's also returns.
func (r *Response) Throttled() bool {
	return r.Status == http.StatusTooManyRequests || r.Status == http.StatusServiceUnavailable
}

// Transient reports whether a disturbance could have caused the response.
func (r *Response) Transient() bool { return r.Symptom == classify.Failure || r.Throttled() }

// MayBeBan reports whether a server could respond like this to a client that has exceeded a quota.
func (r *Response) MayBeBan() bool {
	return r.Status == http.StatusForbidden || r.Status == http.StatusTooManyRequests
}

// Destination is the last URL that a browser is known to reach.
func (r *Response) Destination() *url.URL { return cmp.Or(r.Redirect, r.URL) }

// RedirectKind classifies all redirects together. Without any, it is WithinSite.
func (r *Response) RedirectKind() donav1.RedirectKind {
	return classify.KindOfRedirect(r.Requested, r.Destination(), false) // following them finds loops
}

// RequiresLogin reports whether the request was denied, or redirected to a login page.
func (r *Response) RequiresLogin() bool {
	leadsToLogin := classify.IsEntryPage(r.Destination()) && !classify.IsEntryPage(r.Requested)
	return leadsToLogin || r.endsAtLoginForm || r.Symptom == classify.Denied
}

// EndsAtLoginForm reports whether the request was redirected to a page that is mostly a login form.
func (r *Response) EndsAtLoginForm() bool { return r.endsAtLoginForm }

// withoutContent returns what a View keeps of a response.
func (r Response) withoutContent() Response {
	r.Body, r.header, r.document = nil, nil, nil
	return r
}

// Describe continues "GET / on v2" for a response without content.
func (r *Response) Describe() string {
	switch {
	case r.Unreachable():
		return "cannot be reached from the host: " + r.Err.Error()
	case errors.Is(r.Err, context.DeadlineExceeded):
		return fmt.Sprintf("does not finish within %s", RequestTimeout)
	case r.Err != nil:
		return "gives no valid response"
	case r.Symptom == classify.RedirectLoop:
		return "redirects in a loop"
	case r.Redirect != nil:
		return r.DescribeRedirect()
	case r.Refreshed:
		return fmt.Sprintf("refreshes to %s, which returns %d", discover.Route(r.URL), r.Status)
	}
	return fmt.Sprintf("returns %d", r.Status)
}

// DescribeRedirect is Describe for the destination of a redirect.
func (r *Response) DescribeRedirect() string {
	to := r.Destination()
	if classify.LeavesSite(r.Requested, to) {
		return fmt.Sprintf("redirects to %.100s", to.Scheme+"://"+to.Host)
	}
	return "redirects to " + discover.Route(to)
}
