package proxy

import (
	"context"
	"sync"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	proxyFailure    = controlplanev1.SiteFailure_SITE_FAILURE_UNSPECIFIED
	siteRefused     = controlplanev1.SiteFailure_SITE_FAILURE_REFUSED
	siteUnreachable = controlplanev1.SiteFailure_SITE_FAILURE_UNREACHABLE
)

// A urlCheck fetches a request's URL, and records how far it got.
type urlCheck func(context.Context, *pluginv1.CheckRequest, *trace) *pluginv1.CheckReply

// trace is what a request shows besides its result.
type trace struct {
	reached   progress
	wantsPage bool
	page      *page // if wanted, and the proxy could have written it
}

// progress is how far a request got.
type progress int

const (
	atProxy    progress = iota // the proxy has not accepted it, or does not report that
	atSite                     // the proxy has opened a tunnel or sent a response
	badContent                 // the certificate or the body is not the site's
)

// checkURL runs a check, and reports whether a failure is the site's alone.
//
// A proxy that hangs or closes the connection looks like one whose request the site's firewall
// drops or resets. A handshake for another target tells them apart. Before a timeout it must
// overlap with the request, which may use all of the check's time.
func (k *check) checkURL(ctx context.Context, req *pluginv1.CheckRequest, run urlCheck) *pluginv1.CheckReply {
	// A new proxy must pass, whatever the cause of a failure.
	if k.guessed || req.GetProxy().GetHealth() == controlplanev1.Health_HEALTH_UNSPECIFIED {
		reply := run(ctx, req, new(trace))
		reply.SiteFailure = proxyFailure
		return reply
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	handshake := sync.OnceValue(func() *pluginv1.CheckReply {
		if req.GetProxy().GetProtocolHint() { // detection has its own connections open
			return new(pluginv1.CheckReply)
		}
		return k.basic(ctx)
	})
	if end, ok := ctx.Deadline(); ok {
		defer time.AfterFunc(time.Until(end)/2, func() { handshake() }).Stop()
	}
	t := trace{wantsPage: true}
	reply := run(ctx, req, &t)
	rejectsLogin := reply.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH
	if t.page != nil && !rejectsLogin && k.isOwnPage(ctx, req, t.page) {
		// The reply has no status, which the host would take for the site's.
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, "the proxy returned %d with its own page, as it does for a host that does not exist", t.page.status)
	}
	if reply.Result == controlplanev1.HealthObservation_RESULT_FAILURE && reply.SiteFailure == proxyFailure {
		reply.SiteFailure = blame(reply.ErrorClass, t.reached, handshake)
	}
	return reply
}

// blame classifies a failure whose status does not show its cause.
func blame(class controlplanev1.ErrorClass, reached progress, handshake func() *pluginv1.CheckReply) controlplanev1.SiteFailure {
	switch reached {
	case badContent:
		return proxyFailure
	case atSite:
		return siteUnreachable
	}
	switch class {
	case controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS:
		if handshake().Result == success { // so it is not the login that the proxy denies
			return siteRefused
		}
	case controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, controlplanev1.ErrorClass_ERROR_CLASS_RESET, controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL:
		// A denial is a response too: many proxies deny unknown targets.
		if other := handshake(); other.Result == success || other.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS {
			return siteUnreachable
		}
	}
	return proxyFailure
}
