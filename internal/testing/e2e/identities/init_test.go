// Package identities tests hosts with mTLS: initialization, enrollment, renewal,
// revocation, external CAs and recovery from expired certificates.
package identities

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// securedHost is a host with mTLS that dona-host init has set up in dir, with the
// operator ann.
type securedHost struct {
	*systest.Host
	dir   string
	admin string // ann's identity directory
}

func newSecuredHost(t *testing.T) securedHost {
	t.Helper()
	host := systest.NewHost(t)
	h := securedHost{host, host.System.Path("host"), host.System.Path("host/admin/ann")}
	out, code := h.donaHost("init", h.dir, "--trust-domain", "prod.example.org", "--name", "ann")
	if code != 0 {
		t.Fatalf("init exits with %d: %s", code, out)
	}
	for _, want := range []string{"dona-host --config " + h.dir + "/dona.yaml", "export DONA_IDENTITY=" + h.admin, "spiffe://prod.example.org/admin/ann"} {
		if !strings.Contains(out, want) {
			t.Errorf("init does not print %q:\n%s", want, out)
		}
	}
	h.Config = filepath.Join(h.dir, "dona.yaml")
	h.Flags = append(h.Flags, "--bootstrap-listen", h.Bootstrap, "--identity-host-keys")
	return h
}

func (h securedHost) donaHost(args ...string) (out string, code int) {
	return h.System.Exec(h.Env, h.System.Program("dona-host"), args...)
}

// dona runs the CLI as ann.
func (h securedHost) dona(args ...string) (out string, code int) { return h.donaAs(h.admin, args...) }

func (h securedHost) donaAs(identity string, args ...string) (out string, code int) {
	env := []string{"DONA_IDENTITY=" + identity, "DONA_HOST=" + h.GRPC, "DONA_BOOTSTRAP=" + h.Bootstrap}
	return h.System.Exec(env, h.System.Program("dona"), args...)
}

// operator returns ann's identity and its PEM key.
func (h securedHost) operator(t *testing.T) (svid, []byte) {
	t.Helper()
	read := func(name string) []byte {
		data, err := os.ReadFile(filepath.Join(h.admin, name))
		systest.Must(t, err)
		return data
	}
	return parseSVID(t, read("cert.pem"), read("key.pem"), read("bundle.pem")), read("key.pem")
}

// svid is an identity with its key and trust bundle.
type svid struct {
	*x509svid.SVID
	*x509bundle.Bundle
}

// enroll issues an identity for a new token, and checks that the token works only
// once.
func enroll(t *testing.T, h securedHost, admin *grpc.ClientConn, service string) (w svid, token string, key []byte) {
	t.Helper()
	ctx := t.Context()
	created, err := donav1.NewHostAdminClient(admin).CreateToken(ctx, &donav1.CreateTokenRequest{Service: service})
	systest.Must(t, err)
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	systest.Must(t, err)
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, private)
	systest.Must(t, err)
	conn := h.System.Dial(h.Bootstrap)
	issued, err := donav1.NewIdentityClient(conn).IssueSvid(ctx, &donav1.IssueSvidRequest{BootstrapToken: created.Token, Service: service,
		CsrPem: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})})
	systest.Must(t, err)
	if _, err := donav1.NewIdentityClient(conn).IssueSvid(ctx, &donav1.IssueSvidRequest{BootstrapToken: created.Token, Service: service,
		CsrPem: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})}); status.Code(err) != codes.PermissionDenied || strings.Contains(err.Error(), created.Token) {
		t.Errorf("the token a second time: %v", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(private)
	systest.Must(t, err)
	key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	w = parseSVID(t, issued.CertPem, key, issued.BundlePem)
	return w, created.Token, key
}

func parseSVID(t *testing.T, cert, key, bundle []byte) (w svid) {
	t.Helper()
	var err error
	if w.SVID, err = x509svid.Parse(cert, key); err != nil {
		t.Fatal(err)
	}
	if w.Bundle, err = x509bundle.Parse(w.ID.TrustDomain(), bundle); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w svid) tls() *tls.Config {
	return tlsconfig.MTLSClientConfig(w, w, tlsconfig.AdaptMatcher(func(id spiffeid.ID) error {
		if !strings.HasPrefix(id.Path(), "/host/") {
			return errors.New("not a host")
		}
		return nil
	}))
}

// After init, an operator uses the CLI, a workload enrolls and registers, and another
// service's workload is denied. No log, response, metric or file contains a secret.
func TestInit(t *testing.T) {
	systest.Long(t)
	h := newSecuredHost(t)
	dir := h.dir
	for path, mode := range map[string]fs.FileMode{".": 0o700, "dona.yaml": 0o600, "data": 0o700, "data/ca": 0o700, "admin/ann": 0o700, "admin/ann/key.pem": 0o600} {
		if info, err := os.Stat(filepath.Join(dir, path)); err != nil || info.Mode().Perm() != mode {
			t.Errorf("%s: %v, %v, want mode %v", path, info, err, mode)
		}
	}
	if out, code := h.donaHost("init", dir); code != systest.ExitRefused || !strings.Contains(out, "not empty") {
		t.Errorf("init again exits with %d: %s", code, out)
	}
	h.Serve()

	// The operator uses the CLI.
	secretUnit, output := "unit-of-a-person-7f3a", ""
	run := func(identity string, want int, args ...string) string {
		t.Helper()
		out, code := h.donaAs(identity, args...)
		if code != want {
			t.Errorf("dona %s exits with %d, want %d: %s", strings.Join(args, " "), code, want, out)
		}
		output += out
		return out
	}
	run(h.admin, 0, "flag", "set", "web", "new-ui", "--percent", "50", "--variant", "v1")
	if out := run("", 1, "services"); !strings.Contains(out, "--identity") {
		t.Errorf("without an identity: %s", out)
	}
	if out := run(dir, 3, "services"); !strings.Contains(out, "DONA_IDENTITY") {
		t.Errorf("with a directory that holds none: %s", out)
	}
	run("", 1, "services", "--identity", newSecuredHost(t).admin)

	// The workloads.
	operator, operatorKey := h.operator(t)
	ann := h.DialTLS(operator.tls())
	web, webToken, webKey := enroll(t, h, ann, "web")
	other, otherToken, otherKey := enroll(t, h, ann, "other")
	client, err := dona.Dial(t.Context(), h.GRPC, dona.WithTransportCredentials(credentials.NewTLS(web.tls())), dona.WithoutCache(),
		dona.WithCaller("web", "eu"), dona.WithReportInterval(10*time.Millisecond))
	systest.Must(t, err)
	_, err = client.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: "web-a", Address: "127.0.0.1:80", Variant: "v1", Region: "eu"})
	systest.Must(t, err)
	systest.Must(t, client.Service("web").Ready(t.Context()))
	systest.Until(t, "a decision", func() bool {
		pick, err := client.Service("web").Pick(t.Context(), dona.Request{Unit: secretUnit})
		if err == nil {
			pick.Done(dona.Outcome{Success: true})
		}
		return err == nil
	})
	beats, err := donav1.NewControlPlaneClient(h.DialTLS(other.tls())).RegisterEndpoint(t.Context())
	systest.Must(t, err)
	systest.Must(t, beats.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: "evil", Address: "127.0.0.1:81", Variant: "v1"}))
	_, err = beats.CloseAndRecv()
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("another service's workload registers: %v", err)
	}
	output += err.Error()
	if out := run(h.admin, 0, "status", "web"); !strings.Contains(out, "web-a") || strings.Contains(out, "evil") {
		t.Errorf("the status is %s", out)
	}
	run(h.admin, 1, "status", "nope")
	if err := client.Close(); err != nil {
		t.Error(err)
	}

	// The attestation names the operator.
	reports := filepath.Join(t.TempDir(), "reports")
	run(h.admin, 0, "attest", "fetch", "web", "--out", reports)
	if out := run("", 0, "attest", "verify", reports, "--key", filepath.Join(dir, "data", "attestation.pem"), "--no-memory"); !strings.Contains(out, "web in prod.example.org") {
		t.Errorf("verified is %s", out)
	}
	report, err := os.ReadFile(filepath.Join(reports, "report.json"))
	if err != nil || !bytes.Contains(report, []byte(`"actor":"spiffe://prod.example.org/admin/ann"`)) {
		t.Errorf("the report is %s, %v", report, err)
	}

	// The error for a password in the store URL must not repeat it.
	const password = "correct-horse-battery"
	bad, code := h.donaHost(append(h.Flags, "--dev", "--store", "redis://user:"+password+"@"+h.System.Address())...)
	if code != systest.ExitConfig {
		t.Errorf("a password in the URL exits with %d: %s", code, bad)
	}
	scraper := &http.Client{Transport: &http.Transport{TLSClientConfig: operator.tls(), DisableKeepAlives: true}}
	resp, err := scraper.Get("https://" + h.HTTP + "/metrics")
	systest.Must(t, err)
	metrics, err := io.ReadAll(resp.Body)
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(metrics, []byte("dona_svids_issued_total")) {
		t.Error("there are no metrics")
	}

	// While the host runs, an operator can be recovered, but the CA cannot be replaced.
	if out, code := h.donaHost("operator", dir, "--name", "bob"); code != 0 {
		t.Errorf("recovery exits with %d: %s", code, out)
	}
	run(h.admin, 0, "services", "--identity", filepath.Join(dir, "admin", "bob"))
	if out, code := h.donaHost("operator", dir, "--new-authority"); code != systest.ExitRefused {
		t.Errorf("operator beside a running host exits with %d: %s", code, out)
	}
	if code := h.StopWith(syscall.SIGINT); code != systest.ExitInterrupted {
		t.Errorf("the host exits with %d", code)
	}
	if out, code := h.donaHost("operator", dir, "--name", "bob"); code != 0 {
		t.Errorf("operator exits with %d: %s", code, out)
	}

	secrets := map[string][]byte{"token": []byte(webToken), "other token": []byte(otherToken), "unit": []byte(secretUnit), "password": []byte(password)}
	for i, part := range strings.Split(webToken, "_") {
		if i == 2 {
			secrets["token's secret"] = []byte(part)
		}
	}
	for who, key := range map[string][]byte{"web": webKey, "other": otherKey, "operator": operatorKey} {
		block, _ := pem.Decode(key)
		parsedKey, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		systest.Must(t, err)
		scalar, err := parsedKey.(*ecdsa.PrivateKey).Bytes()
		systest.Must(t, err)
		secrets[who+" key"] = scalar
		secrets[who+" key in PEM"] = []byte(strings.Split(string(key), "\n")[1][:40])
		secrets[who+" key in base64"] = []byte(base64.StdEncoding.EncodeToString(scalar)[:40])
	}
	signer, err := os.ReadFile(filepath.Join(dir, "data", "attestation.key"))
	systest.Must(t, err)
	secrets["attestation key in PEM"] = []byte(strings.Split(string(signer), "\n")[1][:40])
	searched := map[string][]byte{"the host's log": []byte(h.Output()), "answers": []byte(output), "metrics": metrics, "a refused configuration": []byte(bad), "a report": report}
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || d.Name() == "key.pem" || d.Name() == "attestation.key" || filepath.Base(filepath.Dir(path)) == "ca" {
			return err // these files store the keys
		}
		searched[path], err = os.ReadFile(path)
		return err
	})
	systest.Must(t, err)
	if len(searched) < 8 {
		t.Errorf("only %d places were searched", len(searched))
	}
	found := false
	for where, data := range searched {
		found = found || bytes.Contains(data, []byte("spiffe://prod.example.org/svc/web"))
		for what, secret := range secrets {
			if bytes.Contains(data, secret) {
				t.Errorf("%s contains the %s", where, what)
			}
		}
	}
	if !found {
		t.Error("the search does not find what has to be there")
	}
}

// If the CA key is lost, dona-host operator creates a new CA and a working operator.
func TestNewAuthority(t *testing.T) {
	systest.Long(t)
	h := newSecuredHost(t)
	dir := h.dir
	files, err := filepath.Glob(filepath.Join(dir, "data", "ca", "*.pem"))
	if err != nil || len(files) != 1 {
		t.Fatalf("%v, %v", files, err)
	}
	systest.Must(t, os.Remove(files[0]))
	if output, code := h.RunToExit(); code != systest.ExitRefused || !strings.Contains(output, "--new-authority") {
		t.Errorf("without the key it exits with %d: %s", code, output)
	}
	if out, code := h.donaHost("operator", dir, "--name", "ann"); code != systest.ExitRefused || !strings.Contains(out, "--new-authority") {
		t.Errorf("an operator alone: %d: %s", code, out)
	}
	if out, code := h.donaHost("init", filepath.Join(dir, "x"), "--new-authority"); code != systest.ExitUsage {
		t.Errorf("of a host that is not there yet: %d: %s", code, out)
	}
	if out, code := h.donaHost("operator", dir, "--new-authority", "--name", "ann"); code != 0 || !strings.Contains(out, "replaced the CA") {
		t.Fatalf("%d: %s", code, out)
	}
	h.Serve()
	operator, _ := h.operator(t)
	conn := h.DialTLS(operator.tls())
	reply, err := donav1.NewHostAdminClient(conn).GetHost(t.Context(), &donav1.GetHostRequest{})
	if err != nil || reply.GetCa().GetActiveKeyId() == "" || reply.GetCa().GetOldKeyId() == "" {
		t.Errorf("the CA status is %v, %v", reply.GetCa(), err)
	}
	enroll(t, h, conn, "web")
}

// Invalid arguments create nothing, and the printed commands are quoted for a shell.
func TestInitBadInput(t *testing.T) {
	systest.Long(t)
	s := systest.New(t, systest.Programs(t))
	for _, args := range [][]string{
		{"--trust-domain", "Prod.Example"}, {"--trust-domain", "../x"}, {"--trust-domain", ""}, {"--name", "../../x"}, {"--name", ""}, {"extra"}, {"--new-authority"},
		{"--san", "localhost"}, {"--san", "web."}, {"--san", "a.example.org:7602"}, {"--san", "0.0.0.0"}, {"--san", "10.0.0.256"}, {"--join", "keys"}, {"--store", "mysql://db"},
	} {
		dir := filepath.Join(t.TempDir(), "new")
		out, code := s.Exec(nil, s.Program("dona-host"), append([]string{"init", dir}, args...)...)
		if code != systest.ExitUsage || !strings.Contains(out, strings.TrimPrefix(args[0], "--")) {
			t.Errorf("init %q exits with %d: %s", args, code, out)
		}
		if _, err := os.Lstat(dir); err == nil {
			t.Errorf("init %q has made its directory", args)
		}
	}
	dir := filepath.Join(t.TempDir(), "it's new")
	out, code := s.Exec(nil, s.Program("dona-host"), "init", dir)
	if code != 0 {
		t.Fatalf("%d: %s", code, out)
	}
	_, rest, _ := strings.Cut(out, "export DONA_IDENTITY=")
	path, _, _ := strings.Cut(rest, "\n")
	if output, err := exec.Command("sh", "-c", "cd "+path+" && ls").CombinedOutput(); err != nil || !strings.Contains(string(output), "cert.pem") {
		t.Errorf("%s: %v\n%s", path, err, output)
	}
}

// A lost attestation key is replaced with an audit entry, and verifiers must be given
// the new key.
func TestNewAttestationKey(t *testing.T) {
	systest.Long(t)
	h := newSecuredHost(t)
	dir := h.dir
	memory := filepath.Join(t.TempDir(), "seen.json")
	verify := func(key string) (out string, code int) {
		reports := filepath.Join(t.TempDir(), "reports")
		if out, code := h.dona("attest", "fetch", "@host", "--out", reports); code != 0 {
			t.Fatalf("fetch exits with %d: %s", code, out)
		}
		args := []string{"attest", "verify", reports, "--memory", memory}
		if key != "" {
			args = append(args, "--key", key)
		}
		return h.dona(args...)
	}
	public := filepath.Join(dir, "data", "attestation.pem")
	h.Serve()
	h.WaitForOutput("generated the attestation key")
	if out, code := verify(public); code != 0 {
		t.Fatalf("%d: %s", code, out)
	}
	h.StopWith(syscall.SIGTERM)
	systest.Must(t, os.Remove(filepath.Join(dir, "data", "attestation.key")))
	if output, code := h.RunToExit(); code != systest.ExitRefused || !strings.Contains(output, "--new-attestation-key") {
		t.Errorf("without the key it exits with %d: %s", code, output)
	}
	if out, code := h.donaHost("operator", dir, "--new-attestation-key", "--name", "ann"); code != 0 {
		t.Fatalf("%d: %s", code, out)
	}
	h.Serve()
	if out, code := verify(""); code != 5 || !strings.Contains(out, "signer") {
		t.Errorf("with the key from before: %d: %s", code, out)
	}
	if out, code := verify(public); code != 0 || !strings.Contains(out, "continues from the saved checkpoint") {
		t.Errorf("with the new key: %d: %s", code, out)
	}
	h.Kill()
	ledger.ViewEmbedded(t, h.Host, func(tx store.ReadTx) {
		lines, err := tx.ReadLog("audit/@host", 1, 0)
		systest.Must(t, err)
		found := false
		for _, l := range lines {
			found = found || bytes.Contains(l.Payload, []byte("another attestation key takes the place of sha256:"))
		}
		if !found {
			t.Error("the replacement is not audited")
		}
	})
}
