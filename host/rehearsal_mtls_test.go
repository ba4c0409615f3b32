package host_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// rehearsed is a host with the service web.
type rehearsed struct {
	*running
	admin, web *grpc.ClientConn
	svid       svidtest.Source // of web

	mu       sync.Mutex
	requests map[string][]*http.Request // by variant
}

func startRehearsed(t *testing.T) *rehearsed {
	flags, admin := initCluster(t, nil)
	r := &rehearsed{running: start(t, flags), requests: map[string][]*http.Request{}}
	r.admin = r.connect(credentials.NewTLS(identity.ClientTLS(admin)))
	token, err := donav1.NewHostAdminClient(r.admin).CreateToken(t.Context(), &donav1.CreateTokenRequest{Service: "web"}, grpc.WaitForReady(true))
	check(t, err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	check(t, err)
	bootstrap := (&running{t: t, grpc: r.bootstrap}).dial()
	issued, err := donav1.NewIdentityClient(bootstrap).IssueSvid(t.Context(), &donav1.IssueSvidRequest{
		BootstrapToken: token.Token, CsrPem: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}),
	})
	check(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	svid, err := x509svid.Parse(issued.CertPem, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	check(t, err)
	r.svid = svidtest.Source{SVID: svid, Bundle: admin.Bundle}
	r.web = r.connect(credentials.NewTLS(identity.ClientTLS(r.svid)))
	return r
}

// serve registers a site whose first page links to /about. A broken one lacks that page.
func (r *rehearsed) serve(variant string, mtls, broken bool) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		r.requests[variant] = append(r.requests[variant], req)
		r.mu.Unlock()
		exists := req.URL.Path == "/" || req.URL.Path == "/about" && !broken
		if !exists {
			http.NotFound(w, req)
			return
		}
		w.Header().Set("Content-Type", "text/html")
		_, _ = io.WriteString(w, `<!doctype html><title>Shop</title><h1>Shop</h1><a href="/about">About us</a>`)
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	if mtls {
		roots := x509.NewCertPool()
		for _, root := range r.svid.Bundle.X509Authorities() {
			roots.AddCert(root)
		}
		own := tls.Certificate{Certificate: [][]byte{r.svid.SVID.Certificates[0].Raw}, PrivateKey: r.svid.SVID.PrivateKey}
		server.TLS = &tls.Config{Certificates: []tls.Certificate{own}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots, NextProtos: []string{"h2", "http/1.1"}}
		server.StartTLS()
	} else {
		server.Start()
	}
	r.t.Cleanup(server.Close)
	stream, err := donav1.NewControlPlaneClient(r.web).RegisterEndpoint(r.t.Context(), grpc.WaitForReady(true))
	check(r.t, err)
	beat := &donav1.EndpointHeartbeat{Service: "web", EndpointId: variant, Variant: variant, Address: server.Listener.Addr().String(), Mtls: mtls}
	check(r.t, stream.Send(beat))
	_, err = stream.Header()
	check(r.t, err)
	var beating sync.WaitGroup
	r.t.Cleanup(beating.Wait)
	beating.Go(func() {
		for stream.Send(beat) == nil {
			time.Sleep(200 * time.Millisecond)
		}
	})
}

func (r *rehearsed) received(variant string) []*http.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.requests[variant])
}

func rehearsalOf(stable, canary string) *donav1.StartRolloutRequest {
	return &donav1.StartRolloutRequest{Service: "web", StableVariant: stable, CanaryVariant: canary, Steps: []uint32{100}, StepSeconds: 60, Rehearse: new(true), Explore: "links"}
}

func (r *rehearsed) dryRun(stable, canary string) *donav1.CheckEvaluation {
	reply, err := donav1.NewEvaluationsClient(r.admin).EvaluateChecks(r.t.Context(), &donav1.EvaluateChecksRequest{Service: "web", Rollout: rehearsalOf(stable, canary)})
	check(r.t, err)
	return reply.Results[0]
}

func TestRehearsalUsesMTLSForEachEndpoint(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	r := startRehearsed(t)
	r.serve("v1", false, false)
	r.serve("v2", true, false)
	r.serve("v3", true, true)

	if got := r.dryRun("v2", "v3"); got.Verdict != donav1.Verdict_VERDICT_BREACH || !strings.Contains(got.Detail, "/about") {
		t.Errorf("a lost page between two mTLS variants: %v", got)
	}
	control := donav1.NewControlPlaneClient(r.admin)
	_, err := control.StartRollout(t.Context(), rehearsalOf("v1", "v2"))
	check(t, err)
	var status *donav1.StatusReply
	var result *donav1.AnalysisResult
	testwait.Until(t, "the rehearsal to pass", func() bool {
		status, err = control.GetStatus(t.Context(), &donav1.GetStatusRequest{Service: "web"})
		check(t, err)
		results := status.Rollout.GetAnalysis()
		at := slices.IndexFunc(results, func(a *donav1.AnalysisResult) bool { return a.Name == rehearse.CheckName })
		result = results[at]
		return result.Verdict == donav1.Verdict_VERDICT_PASS
	})
	if !strings.Contains(result.Detail, "no difference on 2 pages") {
		t.Errorf("from plaintext to mTLS: %v", result)
	}
	for _, req := range r.received("v2") {
		leaf := req.TLS.PeerCertificates[0]
		got := fmt.Sprint(leaf.URIs, " ", req.TLS.NegotiatedProtocol)
		if got != "[spiffe://"+domain+"/rehearsal/web] http/1.1" || time.Until(leaf.NotAfter) > 15*time.Minute {
			t.Fatalf("the canary saw %s, valid until %s", got, leaf.NotAfter)
		}
	}

	entries, err := control.GetAttestation(t.Context(), &donav1.AttestationRequest{Service: "@host", Nonce: "n"})
	check(t, err)
	if !strings.Contains(string(entries.ReportJson), "/rehearsal/web") {
		t.Error("the SVID is not in the audit log")
	}
	check(t, r.stop())
	kept := map[string]string{"the status": status.String(), "the audit log": string(entries.ReportJson), "the log": r.log.String(), "the store": r.storedText()}
	for where, text := range kept {
		if !strings.Contains(text, "web") || strings.Contains(text, "PRIVATE KEY") {
			t.Errorf("%s has a key, or nothing about the service", where)
		}
	}
}

func TestRehearsalWithoutAnIdentityDoesNotPass(t *testing.T) {
	t.Parallel()
	ca := svidtest.NewCA(t, domain)
	own := filepath.Join(t.TempDir(), "own")
	ca.Source("/host/h1").Write(t, own)
	r := &rehearsed{svid: ca.Source("/svc/web"), requests: map[string][]*http.Request{}}
	r.running = start(t, map[string]string{"dev": "false", "identity-dir": own, "trust-domain": domain})
	r.admin, r.web = r.as(ca.Source("/admin/ann")), r.as(r.svid)
	r.serve("v1", false, false)
	r.serve("v2", true, false)
	got := r.dryRun("v1", "v2")
	if got.Verdict != donav1.Verdict_VERDICT_MISSING || !strings.Contains(got.Detail, "set identity.ca_cert") {
		t.Errorf("got %v", got)
	}
	t.Log(got.Detail)
	if n := len(r.received("v1")) + len(r.received("v2")); n > 0 {
		t.Errorf("it sent %d requests", n)
	}
}

// storedText returns the data directory's files, except for the host's own keys.
func (r *rehearsed) storedText() string {
	var all strings.Builder
	check(r.t, filepath.WalkDir(r.dir, func(name string, e fs.DirEntry, err error) error {
		isOwnKey := filepath.Dir(name) == filepath.Join(r.dir, "ca") || filepath.Base(name) == "attestation.key"
		if err != nil || !e.Type().IsRegular() || isOwnKey {
			return err
		}
		text, err := os.ReadFile(name)
		all.Write(text)
		return err
	}))
	return all.String()
}
