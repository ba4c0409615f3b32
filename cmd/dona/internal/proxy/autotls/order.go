package autotls

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"
)

const (
	caTimeout        = 30 * time.Second
	maxResponseBytes = 1 << 20
	requestRetries   = 5
	maxRetryAfter    = 7 * 24 * time.Hour
)

// order obtains and stores a new certificate. After a failure, it also returns how long the CA
// has asked it to wait.
//
// Each order has its own autocert.Manager, whose renewal timer cannot be stopped. So the manager
// loses its connection to the CA when this returns.
func (m *Manager) order(ctx context.Context, name string) (_ *tls.Certificate, retryAfter time.Duration, _ error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	ca := &caTransport{order: ctx, log: m.log}
	client := &autocert.Manager{
		Prompt: autocert.AcceptTOS, Email: m.config.Email, Cache: withoutCertificate{m.store, name},
		Client: &acme.Client{DirectoryURL: m.config.URL, HTTPClient: &http.Client{Transport: ca, Timeout: caTimeout}, RetryBackoff: requestBackoff},
	}
	if m.servesHTTP {
		client.HTTPHandler(nil) // allows http-01
	}
	// This hello selects ECDSA.
	cert, err := client.GetCertificate(&tls.ClientHelloInfo{ServerName: name, CipherSuites: []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256}})
	ca.mu.Lock()
	defer ca.mu.Unlock()
	switch {
	case err == nil:
	case strings.Contains(err.Error(), "invalid account key"):
		err = fmt.Errorf("%s is corrupt; restore it, or delete it to create a new account", filepath.Join(string(m.store.dir), accountKeyName))
	case ca.invalid != "" && strings.Contains(err.Error(), "no viable challenge"):
		err = fmt.Errorf("%s; check that the DNS records of %s point to this machine, and that ports 443 and 80 are open", ca.invalid, name)
	}
	return cert, ca.retryAfter, err
}

// withoutCertificate hides the certificate that an order replaces.
type withoutCertificate struct {
	autocert.Cache
	name string
}

func (c withoutCertificate) Get(ctx context.Context, name string) ([]byte, error) {
	if name == c.name {
		return nil, autocert.ErrCacheMiss
	}
	return c.Cache.Get(ctx, name)
}

// caTransport records what autocert discards from the CA's responses to one order.
type caTransport struct {
	order context.Context
	log   *slog.Logger

	mu         sync.Mutex
	invalid    string // why the last validation failed
	retryAfter time.Duration
}

func (t *caTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if err := t.order.Err(); err != nil {
		return nil, err
	}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.log.Warn("cannot reach the ACME CA", "host", req.URL.Host, "error", err)
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	_ = resp.Body.Close()
	if err != nil {
		return nil, err
	}
	t.inspect(resp, body)
	resp.Body = io.NopCloser(bytes.NewReader(body))
	return resp, nil
}

// inspect reads a problem document or an authorization, as defined in RFC 8555.
func (t *caTransport) inspect(resp *http.Response, body []byte) {
	var document struct {
		Type, Detail string
		Identifier   struct{ Value string }
		Challenges   []struct{ Error *struct{ Detail string } }
	}
	_ = json.Unmarshal(body, &document) // other responses leave it empty
	t.mu.Lock()
	defer t.mu.Unlock()
	if resp.StatusCode >= http.StatusBadRequest && !strings.HasSuffix(document.Type, ":badNonce") {
		t.retryAfter = max(t.retryAfter, retryAfterOf(resp))
		t.log.Warn("the ACME CA rejected a request", "status", resp.StatusCode, "error", document.Detail)
	}
	for _, challenge := range document.Challenges {
		if challenge.Error != nil {
			t.invalid = challenge.Error.Detail
			t.log.Warn("the ACME CA could not validate a domain", "domain", document.Identifier.Value, "error", challenge.Error.Detail)
		}
	}
}

// retryAfterOf returns 0 if the header is missing or invalid.
func retryAfterOf(resp *http.Response) time.Duration {
	text := resp.Header.Get("Retry-After")
	var wait time.Duration
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		wait = time.Duration(seconds) * time.Second
	} else if end, err := http.ParseTime(text); err == nil {
		wait = time.Until(end)
	}
	return min(max(wait, 0), maxRetryAfter)
}

// requestBackoff ends the order if the CA asks for a pause. The default would wait until the
// order times out.
func requestBackoff(retry int, _ *http.Request, resp *http.Response) time.Duration {
	pause := time.Duration(retry) * time.Second
	isLimited := resp.StatusCode == http.StatusTooManyRequests || retryAfterOf(resp) > pause
	if retry > requestRetries || isLimited {
		return 0
	}
	return pause
}
