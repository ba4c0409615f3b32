package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/internal/text/line"
)

const (
	sendTimeout   = 10 * time.Second
	maxRetryAfter = 10 * time.Minute
)

// statusError is a response other than 2xx.
type statusError struct {
	code       int
	retryAfter time.Duration
	cause      string // from the body; may be empty
}

func (e statusError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("HTTP %d %s: %s", e.code, http.StatusText(e.code), e.cause), ": ")
}

// receiverErrors are the 4xx statuses that would affect any event. They pass, or an operator
// corrects the URL or credentials, so the events are worth keeping.
var receiverErrors = []int{
	http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed,
	http.StatusProxyAuthRequired, http.StatusRequestTimeout, http.StatusTooManyRequests,
}

// retryFor is the age at which an event is dropped. It is short if the receiver rejects
// the event itself, which blocks the later ones.
func (e statusError) retryFor() time.Duration {
	if e.code/100 == 4 && !slices.Contains(receiverErrors, e.code) {
		return 10 * time.Minute
	}
	return 24 * time.Hour
}

// post makes one attempt. Its error contains no part of the URL, the key or a header.
func (r *receiver) post(ctx context.Context, e *event, body []byte) error {
	address, err := r.address()
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	req.Header.Set("Content-Type", formats[r.format].contentType)
	req.Header.Set("User-Agent", "dodona")
	req.Header.Set(standardwebhooks.HeaderWebhookID, e.ID)
	for name, secret := range r.headers {
		value, err := headerValue(secret)
		if err != nil {
			return fmt.Errorf("header %s: %w", name, err)
		}
		req.Header.Set(name, value)
	}
	if r.key != (config.Secret{}) {
		if err := r.sign(req.Header, e.ID, body); err != nil {
			return err
		}
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return withoutURL(err)
	}
	defer func() { _ = resp.Body.Close() }()
	response, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // also lets the connection be reused
	if resp.StatusCode/100 != 2 {
		return statusError{resp.StatusCode, min(retryAfter(resp.Header.Get("Retry-After")), maxRetryAfter), causeOf(response, req)}
	}
	return nil
}

var word = regexp.MustCompile(`[\pL\d]{3,}`)

// causeOf returns a short error body, such as Slack's channel_not_found. A receiver may quote the
// request, so each word of its URL and headers is masked.
func causeOf(body []byte, req *http.Request) string {
	const maxLen = 200
	text, secret := strings.TrimSpace(string(body)), map[string]bool{}
	if len(text) > maxLen || strings.HasPrefix(text, "<") {
		return ""
	}
	for _, w := range word.FindAllString(fmt.Sprintln(req.URL, req.URL.Path, req.URL.Query(), req.Header), -1) {
		secret[strings.ToLower(w)] = true
	}
	return line.Of(word.ReplaceAllStringFunc(text, func(w string) string {
		// A long word may be an encoded secret.
		if secret[strings.ToLower(w)] || len(w) > 16 {
			return "***"
		}
		return w
	}), maxLen)
}

func (r *receiver) sign(header http.Header, id string, body []byte) error {
	signer, err := r.signer()
	if err != nil {
		return err
	}
	now := time.Now()
	signature, err := signer.Sign(id, now, body)
	header.Set(standardwebhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	header.Set(standardwebhooks.HeaderWebhookSignature, signature)
	return err
}

func retryAfter(value string) time.Duration {
	if at, err := http.ParseTime(value); err == nil {
		return time.Until(at)
	}
	seconds, _ := strconv.ParseUint(value, 10, 16) // 0 if malformed, the maximum if too large
	return time.Duration(seconds) * time.Second
}

// withoutURL reduces a transport error to its cause. Even the host name can be a secret.
func withoutURL(err error) error {
	var errno syscall.Errno
	switch {
	case errors.As(err, new(*net.DNSError)):
		return errors.New("the host name cannot be resolved")
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return errors.New("the TLS certificate is expired, for another name or not trusted; check ca_file")
	case errors.Is(err, http.ErrSchemeMismatch):
		return http.ErrSchemeMismatch
	case errors.As(err, &errno):
		return errno
	case os.IsTimeout(err):
		return fmt.Errorf("no response within %s", sendTimeout)
	}
	return errors.New("the connection ended without a valid HTTP response")
}
