package inflight

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
)

// ErrNoIdentity means that a caller cannot open an mTLS connection to any endpoint.
var ErrNoIdentity = errors.New("this client has no valid SVID")

// exhaustion lists the errors of a caller that lacks descriptors, memory, ports or a certificate.
// A missing route is not among them, because an endpoint can register an unreachable address.
var exhaustion = []error{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM, syscall.EADDRNOTAVAIL, ErrNoIdentity}

// Exhausted reports whether a connection failed because the caller lacks a resource. It uses
// the text, because gRPC and the DNS resolver drop the error number.
func Exhausted(err error) bool {
	return err != nil && slices.ContainsFunc(exhaustion, func(e error) bool { return strings.Contains(err.Error(), e.Error()) })
}

// Protocols records which kinds of request a service has responded to. An outside client
// chooses between gRPC and plain HTTP, and the endpoint is not to blame for a wrong choice.
type Protocols struct{ grpc, plain atomic.Bool }

// Responded records a response to a gRPC or plain request.
func (p *Protocols) Responded(grpc bool) {
	seen := &p.plain
	if grpc {
		seen = &p.grpc
	}
	if !seen.Load() {
		seen.Store(true)
	}
}

// Unsupported reports whether the service appears not to accept a kind of request. Until its
// first response, a service is assumed to accept only plain HTTP.
func (p *Protocols) Unsupported(grpc bool) bool {
	if grpc {
		return !p.grpc.Load()
	}
	return p.grpc.Load() && !p.plain.Load()
}
