package kubeauth

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

const (
	reviewTimeout = 8 * time.Second // less than the deadline of an enrollment
	maxBytes      = 1 << 20         // of a response or a credentials file
)

// apiServer rereads its credentials for every call, because the kubelet rotates them.
type apiServer struct {
	url, credentialsDir string

	mu        sync.Mutex
	ca        []byte // that transport trusts
	transport *http.Transport
}

// reviewStatus is the status of an authentication.k8s.io/v1 TokenReview.
type reviewStatus struct {
	Authenticated bool
	Audiences     []string
	Error         string
	User          struct {
		Username string
		Extra    map[string][]string
	}
}

func (s reviewStatus) extra(name string) string {
	if values := s.User.Extra["authentication.kubernetes.io/"+name]; len(values) == 1 {
		return values[0]
	}
	return ""
}

func (a *apiServer) review(ctx context.Context, token, audience string) (reviewStatus, error) {
	var reply struct{ Status reviewStatus }
	err := a.post(ctx, "/apis/authentication.k8s.io/v1/tokenreviews", map[string]any{
		"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview",
		"spec": map[string]any{"token": token, "audiences": []string{audience}},
	}, &reply)
	return reply.Status, err
}

// post does not follow redirects, which would send the tokens elsewhere.
func (a *apiServer) post(ctx context.Context, path string, object, reply any) error {
	transport, err := a.currentTransport()
	if err != nil {
		return err
	}
	token, err := secretfile.ReadPublic(filepath.Join(a.credentialsDir, "token"), maxBytes) // the kubelet chooses its mode
	if err != nil {
		return err
	}
	body, err := json.Marshal(object)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, a.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+textfile.Trim(string(token)))
	req.Header.Set("Content-Type", "application/json")
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, maxBytes))
	if resp.StatusCode/100 != 2 {
		var failure struct{ Message string }
		_ = decoder.Decode(&failure) // a load balancer's error may not be JSON
		return fmt.Errorf("HTTP %d: %.300q", resp.StatusCode, failure.Message)
	}
	return decoder.Decode(reply)
}

func (a *apiServer) currentTransport() (*http.Transport, error) {
	file := filepath.Join(a.credentialsDir, "ca.crt")
	ca, err := secretfile.ReadPublic(file, maxBytes)
	if err != nil {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.transport != nil && bytes.Equal(ca, a.ca) {
		return a.transport, nil
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return nil, fmt.Errorf("%s contains no PEM certificate", file)
	}
	// HTTP/1.1, so that the connection limit also limits the concurrent reviews.
	a.ca, a.transport = ca, &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, TLSHandshakeTimeout: reviewTimeout,
		MaxConnsPerHost: 16, MaxIdleConnsPerHost: 16, IdleConnTimeout: 30 * time.Second,
	}
	return a.transport, nil
}
