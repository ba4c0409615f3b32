package hop

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

// stalledHandshake is longer than a round trip between continents.
const stalledHandshake = 500 * time.Millisecond

// errHandshakeTimeout is not a context.DeadlineExceeded, which would look like the caller's deadline.
var errHandshakeTimeout = errors.New("TLS handshake timeout")

// A Handshaker starts TLS on the connections of a pool.
type Handshaker struct {
	config  *tls.Config
	stalled func() // called at intervals while a handshake waits; may be nil
}

// NewHandshaker returns nil if config is nil.
func NewHandshaker(config *tls.Config) *Handshaker {
	if config == nil {
		return nil
	}
	config = config.Clone()
	config.DynamicRecordSizingDisabled = true // small records take a system call each
	return &Handshaker{config: config}
}

// Secure completes a client's handshake, or closes conn. Its error is that of a dial, because no
// request has been sent, and so any request may fail over.
func (h *Handshaker) Secure(ctx context.Context, conn net.Conn) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if h.stalled != nil {
		go h.reportStall(ctx)
	}
	secure := tls.Client(conn, h.config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: conn.RemoteAddr(), Err: handshakeError(err)}
	}
	return secure, nil
}

func handshakeError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return errHandshakeTimeout
	}
	return fmt.Errorf("TLS handshake: %w", err)
}

func (h *Handshaker) reportStall(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(stalledHandshake):
			h.stalled()
		}
	}
}

// dialingTLS makes one of this package's transports use h, unless that is nil.
func dialingTLS(t *http.Transport, h *Handshaker) *http.Transport {
	if h == nil {
		return t
	}
	t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := t.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		secure, err := h.Secure(ctx, conn)
		if err != nil {
			return nil, err
		}
		return secure, nil
	}
	return t
}
