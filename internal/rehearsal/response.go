package rehearsal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A response is the result of a request and its redirects.
type response struct {
	endpoint  string
	requested *url.URL
	url       *url.URL // that gave the status
	redirect  *url.URL // a target that was not followed
	requests  int
	latency   time.Duration

	err     error
	status  int
	symptom classify.Symptom
	// excused and excusedRedirect report whether success_statuses has the last status, or that of a redirect.
	excused, excusedRedirect bool

	header    http.Header
	mediaType string
	body      []byte
	truncated bool
}

// succeeded reports whether the response has content to compare.
func (r *response) succeeded() bool { return r.symptom == classify.None && r.status/100 == 2 }

func (r *response) unreachable() bool { return errors.As(r.err, &dialError{}) }

// speaksOtherProtocol reports whether the server replied with something else than HTTP/1, such as gRPC.
func (r *response) speaksOtherProtocol() bool {
	return r.err != nil && strings.Contains(r.err.Error(), "malformed HTTP") // net/http has no value for it
}

// hasSameContent reports whether two responses have succeeded with the same body at the same path.
func (r *response) hasSameContent(other *response) bool {
	isSamePage := r.url.RequestURI() == other.url.RequestURI() && r.mediaType == other.mediaType
	hasSameRules := slices.Equal(r.header["X-Robots-Tag"], other.header["X-Robots-Tag"])
	isAlike := isSamePage && hasSameRules && bytes.Equal(r.body, other.body)
	return r.succeeded() && other.succeeded() && isAlike
}

// rateLimited reports whether the rehearsal's own requests kept it from seeing the page.
func (r *response) rateLimited() bool {
	return r.status == http.StatusTooManyRequests && r.symptom != classify.Failure
}

// throttled includes status 503, which a rate limiter such as nginx's also returns.
func (r *response) throttled() bool {
	return r.status == http.StatusTooManyRequests || r.status == http.StatusServiceUnavailable
}

// transient reports whether a disturbance could have caused the response.
func (r *response) transient() bool { return r.symptom == classify.Failure || r.throttled() }

// mayBeBan reports whether a server could respond like this to a client that has exceeded a quota.
func (r *response) mayBeBan() bool {
	return r.status == http.StatusForbidden || r.status == http.StatusTooManyRequests
}

// destination is the last URL that a browser is known to reach.
func (r *response) destination() *url.URL { return cmp.Or(r.redirect, r.url) }

// redirectKind classifies all redirects together. Without any, it is WithinSite.
func (r *response) redirectKind() donav1.RedirectKind {
	return classify.KindOfRedirect(r.requested, r.destination(), false) // following them finds loops
}

func (r *response) requiresLogin() bool {
	leadsToLogin := classify.IsEntryPage(r.destination()) && !classify.IsEntryPage(r.requested)
	return leadsToLogin || r.symptom == classify.Denied
}

// describe continues "GET / on v2" for a response without content.
func (r *response) describe() string {
	switch {
	case r.unreachable():
		return "cannot be reached from the host: " + r.err.Error()
	case errors.Is(r.err, context.DeadlineExceeded):
		return fmt.Sprintf("does not finish within %s", requestTimeout)
	case r.err != nil:
		return "gives no valid response"
	case r.symptom == classify.RedirectLoop:
		return "redirects in a loop"
	case r.redirect != nil:
		return r.describeRedirect()
	}
	return fmt.Sprintf("returns %d", r.status)
}

func (r *response) describeRedirect() string {
	to := r.destination()
	if classify.LeavesSite(r.requested, to) {
		return fmt.Sprintf("redirects to %.100s", to.Scheme+"://"+to.Host)
	}
	return "redirects to " + discover.Route(to)
}
