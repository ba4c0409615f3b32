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

// detect runs the check with each candidate until one succeeds. A server often stays silent
// when it receives another protocol, so the attempts overlap and share one timeout: the next
// starts when one fails, or after a short delay.
func (k *check) detect(ctx context.Context, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := req.GetTimeout().AsDuration()
	waiting := k.candidates()
	replies := make(chan *pluginv1.CheckReply, len(waiting))
	var best *pluginv1.CheckReply
	for running, halfway := 0, time.After(timeout/2); running+len(waiting) > 0; {
		var next, settle <-chan time.Time
		if len(waiting) > 0 {
			attempt := *k
			attempt.via.Protocol, waiting = waiting[0], waiting[1:]
			attempts.Go(func() { replies <- attempt.try(ctx, req) })
			running, next = running+1, time.After(min(timeout/8, time.Second))
		} else if succeeded(best) {
			settle = halfway
		}
		select {
		case <-next:
		case <-settle:
			return best
		case r := <-replies:
			running--
			// A server that also speaks a better protocol may answer SOCKS4 first.
			if succeeded(r) && (r.Protocol != socks4 || k.via.SOCKS4()) {
				return r
			}
			if best == nil || k.rank(r) > k.rank(best) {
				best = r
			}
			if r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_REFUSED || ctx.Err() != nil {
				waiting = nil
			}
		}
	}
	if !succeeded(best) {
		best.Protocol = 0
	}
	return best
}

func succeeded(r *pluginv1.CheckReply) bool {
	return r.GetResult() == controlplanev1.HealthObservation_RESULT_SUCCESS
}

// rank orders replies by how much they reveal about the proxy.
func (k *check) rank(r *pluginv1.CheckReply) int {
	return -slices.Index([]bool{
		succeeded(r),
		r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH,
		r.Protocol == https && strings.Contains(r.Detail, "certificate"),
		r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS || r.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS,
		r.Protocol == k.via.Protocol,
		true,
	}, true)
}

// try runs the check with a protocol that may be wrong. Only HTTP sends a password before
// the server has replied, so the server must first show that it does not expect TLS.
func (k *check) try(ctx context.Context, req *pluginv1.CheckRequest) (r *pluginv1.CheckReply) {
	if k.via.Protocol == plainHTTP && k.via.Authorization() != "" {
		r = k.requirePlaintext(ctx)
	}
	if r == nil {
		r = k.run(ctx, req)
	}
	r.Protocol = k.via.Protocol
	return r
}

// requirePlaintext returns nil if the proxy responds to an anonymous request in plaintext,
// or closes the connection and also rejects a TLS handshake.
func (k *check) requirePlaintext(ctx context.Context) *pluginv1.CheckReply {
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
