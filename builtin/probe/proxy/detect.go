package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

const (
	plainHTTP = controlplanev1.Proxy_PROTOCOL_HTTP
	https     = controlplanev1.Proxy_PROTOCOL_HTTPS
	socks4    = controlplanev1.Proxy_PROTOCOL_SOCKS4
	socks5    = controlplanev1.Proxy_PROTOCOL_SOCKS5

	success = controlplanev1.HealthObservation_RESULT_SUCCESS
)

// candidates lists the protocols to try, starting with the hint.
func (k *check) candidates() []controlplanev1.Proxy_Protocol {
	hint := k.via.Protocol
	if hint == https && k.via.Authorization() != "" {
		return []controlplanev1.Proxy_Protocol{https} // any other would expose the login
	}
	others := slices.DeleteFunc([]controlplanev1.Proxy_Protocol{plainHTTP, socks5, https, socks4}, func(p controlplanev1.Proxy_Protocol) bool {
		return p == hint || p == socks4 && k.via.Password != "" // SOCKS4 has no passwords
	})
	return slices.Insert(others, 0, hint)
}

// How much an attempt reveals about the proxy, from the most to the least.
const (
	certain       = iota
	socks4Works   // the server may also speak a better protocol
	loginRejected // by SOCKS5; SOCKS4 would report this like an unreachable target
	socks4Replied
	socks5Replied // but it denies addresses, as Dante does if only SOCKS4 is allowed
	requestRejected
	hintFailed
	guessFailed
)

type attempt struct {
	reply *pluginv1.CheckReply
	rank  int
}

// detect runs the check with each candidate until one succeeds. A server often stays silent
// when it receives another protocol, so the attempts overlap and share one timeout: the next
// starts when one ends, or after a short delay.
func (k *check) detect(ctx context.Context, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := req.GetTimeout().AsDuration()
	waiting := k.candidates()
	ended := make(chan attempt, len(waiting))
	best := attempt{rank: guessFailed + 1}
	for running, halfway := 0, time.After(timeout/2); running+len(waiting) > 0 && best.rank != certain; {
		var next, settle <-chan time.Time
		if len(waiting) > 0 {
			protocol := waiting[0]
			all.Go(func() { ended <- k.try(ctx, req, protocol) })
			waiting, running, next = waiting[1:], running+1, time.After(min(timeout/8, time.Second))
		} else if best.reply.GetResult() == success {
			settle = halfway
		}
		select {
		case <-next:
		case <-settle:
			return best.reply
		case a := <-ended:
			if running--; a.rank < best.rank {
				best = a
			}
			if a.reply.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_REFUSED || ctx.Err() != nil {
				waiting = nil
			}
		}
	}
	return best.reply
}

// try runs a copy of the check with a protocol that may be wrong.
func (k check) try(ctx context.Context, req *pluginv1.CheckRequest, protocol controlplanev1.Proxy_Protocol) attempt {
	hinted := k.via.Protocol == protocol
	k.via.Protocol, k.guessed = protocol, !hinted
	r := k.requirePlaintext(ctx)
	if r == nil {
		r = k.run(ctx, req)
	}
	if r.Result == success {
		r.Protocol = protocol
		switch replied := req.GetLevel() == controlplanev1.CheckLevel_CHECK_LEVEL_BASIC && r.Detail != established; {
		case hinted:
		case protocol == socks4 && replied:
			return attempt{r, socks4Replied}
		case protocol == socks4:
			return attempt{r, socks4Works}
		case protocol == socks5 && replied && k.deniesAddresses(ctx):
			return attempt{r, socks5Replied}
		}
		return attempt{r, certain}
	}
	switch auth := r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH; {
	case auth && k.via.Absolute(), protocol == https && strings.Contains(r.Detail, "certificate"):
		return attempt{r, certain}
	case auth:
		return attempt{r, loginRejected}
	case r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS:
		return attempt{r, requestRejected}
	case hinted:
		return attempt{r, hintFailed}
	}
	return attempt{r, guessFailed}
}

// deniesAddresses reports whether a SOCKS5 server's rules reject a request for an address.
// A request for an unknown name fails before the rules apply.
func (k *check) deniesAddresses(ctx context.Context) bool {
	if end, ok := ctx.Deadline(); ok {
		k.dialer.HandshakeTimeout = time.Until(end) / 2
	}
	conn, err := k.dialer.Tunnel(ctx, k.via, unreachable)
	var e *upstream.Error
	if !errors.As(err, &e) {
		_ = conn.Close()
		return false
	}
	return e.Status != 0 && !e.Target
}

// requirePlaintext returns a failure if the check could send a TLS proxy's login in plaintext.
// Only HTTP sends a password before the server has replied. The server must first respond to
// an anonymous request, or else reject a TLS handshake.
func (k *check) requirePlaintext(ctx context.Context) *pluginv1.CheckReply {
	if k.via.Protocol != plainHTTP || k.via.Authorization() == "" {
		return nil
	}
	to, err := k.basicTarget()
	if err != nil {
		return reach.Unclear(0, "config: basic_target: %s", err)
	}
	anonymous := upstream.Proxy{Protocol: plainHTTP, Host: k.via.Host, Port: k.via.Port}
	conn, err := k.dialer.Tunnel(ctx, anonymous, to)
	var e, secured *upstream.Error
	switch {
	case !errors.As(err, &e):
		_ = conn.Close()
		return nil
	case e.Status != 0 && e.Status != http.StatusBadRequest: // TLS ports answer plaintext with 400
		return nil
	case e.Stage == upstream.Dial:
		return failed(ctx, e)
	}
	anonymous.Protocol = https
	if conn, err = k.dialer.Connect(ctx, anonymous); !errors.As(err, &secured) {
		_ = conn.Close()
	} else if errors.As(err, new(tls.RecordHeaderError)) || secured.Class == controlplanev1.ErrorClass_ERROR_CLASS_RESET {
		return nil
	}
	return failed(ctx, e)
}
