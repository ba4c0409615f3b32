package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

var shortLifetime = []string{"--identity-ttl", "4s", "--identity-min-ttl", "1s"}

func (s *pkiShell) enroll(dir, subject string) {
	s.t.Helper()
	s.run("token "+subject+"; dona svid issue --token-file token --out "+dir, 0, "")
}

func (s *pkiShell) awaitExpiry(dir string) {
	s.t.Helper()
	s.run("while openssl x509 -in "+dir+"/cert.pem -checkend 0; do sleep 0.2; done", 0, "")
}

func (s *pkiShell) awaitValid(dir string) {
	s.t.Helper()
	s.run("until openssl x509 -in "+dir+"/cert.pem -checkend 1; do sleep 0.2; done", 0, "")
}

func hostChain(server *redistest.Server) string {
	return fmt.Sprint(server.Do("XRANGE", "{dona:default}:l:audit/@host", "-", "+"))
}

func awaitLog(t *testing.T, log *logBuffer, text string) {
	t.Helper()
	until(t, "a log line with "+text, func() bool { return strings.Contains(log.String(), text) })
}

// Every program starts with an expired identity while the host is down, and recovers
// without a token or a bootstrap address.
func TestProgramsRecoverFromExpiry(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newPKIShell(t, shortLifetime...)
	gateway := program("proxy-gateway", "../proxy-gateway")(t)
	checker := program("proxy-checker", "../proxy-checker")(t)
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("hello")) }))
	defer app.Close()
	s.run("dona-host init h; grep renew_grace h/dona.yaml", 0, "24h")
	s.start()
	identities := map[string]string{"web": "--service web", "edge": "--service edge", "agent": "--service api", "worker": "--path prod/worker/w", "checker": "--path prod/checker/c"}
	for dir, subject := range identities {
		s.enroll(dir, subject)
	}
	s.run("until dona store info | grep 'svc/web has stopped renewing'; do sleep 0.2; done", 0, "")
	s.signal(syscall.SIGTERM)
	for dir := range identities {
		s.awaitExpiry(dir)
	}

	const env = "DONA_BOOTSTRAP= "
	listen, proxyMetrics, gatewayMetrics := freePort(t), freePort(t), freePort(t)
	s.background(env+"dona register web --identity web --variant v1 --address "+app.Listener.Addr().String(), "the SVID has expired")
	s.background(env+"dona register web --identity web --variant v1 --address "+freePort(t)+" -- sh -c 'echo started $0; exec sleep 600' application", "started application")
	s.background(env+"dona proxy --identity edge --service web --listen "+listen+" --metrics-listen "+proxyMetrics, "listening on")
	s.background(env+"dona svid agent --socket sock --out agent", "the SVID has expired")
	s.run(`echo 'controlPlane: {gatewayTLS: {cert: worker/cert.pem, key: worker/key.pem, ca: worker/bundle.pem}}' >gateway.yaml
		echo 'controlPlane: {checkerTLS: {cert: checker/cert.pem, key: checker/key.pem, ca: checker/bundle.pem}}' >checker.yaml`, 0, "")
	s.background(env+gateway+" -config gateway.yaml -auto-identity -control-plane $DONA_HOST -listen 127.0.0.1:0 -admin-listen "+gatewayMetrics, "waiting for the first snapshot")
	s.background(env+checker+" -config checker.yaml -auto-identity -control-plane $DONA_HOST", "the SVID has expired")
	for _, address := range []string{proxyMetrics, gatewayMetrics} {
		s.run("curl -sS --noproxy '*' http://"+address+"/metrics", 0, "\ndona_identity_expiry_timestamp_seconds 1.")
	}

	s.start()
	for dir := range identities {
		s.awaitValid(dir)
	}
	s.run("until curl -fs --noproxy '*' http://"+listen+"; do sleep 0.2; done", 0, "hello")
	s.run("while dona store info | grep 'stopped renewing'; do sleep 0.2; done", 0, "")
}

func TestGracePeriodExcludesRevokedAndMappedAdmins(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newPKIShell(t, shortLifetime...)
	s.run(`dona-host init h; echo 'identities: [{id: spiffe://dona.local/svc/ops, role: admin}]' >roles; echo "identity.roles_file: $PWD/roles" >>h/dona.yaml`, 0, "")
	s.start()
	s.enroll("ops", "--service ops")
	s.enroll("late", "--service late")
	s.enroll("web", "--service web")
	s.awaitExpiry("web")
	s.run("dona svid revoke svc/web", 0, "")
	s.run("dona svid renew --identity late", 0, "svc/late, valid until")
	s.run("dona svid renew --identity web", exitConfig, "is revoked")
	s.run("dona svid agent --socket sock --out web", 1, "is revoked")
	s.run("dona svid agent --socket sock --out ops", 1, "only workloads, workers and checkers")

	const asToken = `export DONA_API_TOKEN=$(dona token create ci$RANDOM --role admin --ttl 1h) DONA_IDENTITY=; dona --host $HTTPS --ca-file ops/bundle.pem svid token create `
	s.run(asToken+"--service ops", 1, "cannot create operator")
	s.run(asToken+"--service shop", 0, "expires")
}

func TestRegisterEnrollsFromATokenFile(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newPKIShell(t, shortLifetime...)
	s.run("dona-host init h --identity-renew-grace 0s", 0, "")
	s.start()
	s.run("token --service web", 0, "")
	const register = "dona register web --identity web --variant v1 --address $HTTPS --token-file token"
	s.run(register, exitUsage, "--ca-file")
	log, _ := s.background("DONA_BOOTSTRAP= "+register+" --ca-file h/admin/operator/bundle.pem", "endpoint registered")
	s.kill()
	s.awaitExpiry("web")
	s.start()
	awaitLog(t, log, "identity.renew_grace is not set")
	s.run("token --service web", 0, "")
	s.awaitValid("web")
}

// A host's certificate outlasts a foreign store, also across a restart.
func TestAdoptAfterTheHostCertificateExpired(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newPKIShell(t, shortLifetime...)
	server := redistest.Start(t, redistest.Safe...)
	s.run("dona-host init h --store redis://"+server.Addr, 0, "")
	s.start()
	for _, restart := range []bool{false, true} {
		s.enroll("web", "--service web")
		server.Do("FLUSHALL")
		s.run("until (dona store info || true) | grep foreign; do sleep 0.2; done", 0, "")
		if restart {
			s.kill()
			s.start()
		}
		const offline = "signed the host certificate without the store"
		before := strings.Count(s.log.String(), offline)
		until(t, "three offline renewals", func() bool { return strings.Count(s.log.String(), offline) >= before+3 })
		s.run("dona store adopt --reason lost; until dona services; do sleep 0.2; done", 0, "")
		until(t, "their audit entries", func() bool { return strings.Contains(hostChain(server), `"via":"offline"`) })
	}
	s.background("dona svid agent --socket sock --out web", "new SVID")
	if chain := hostChain(server); !strings.Contains(chain, `"via":"grace"`) {
		t.Errorf("the renewal is not audited: %s", chain)
	}
	if keys, _ := filepath.Glob(s.dir + "/h/data/ca/*.pem"); len(keys) != 1 {
		t.Errorf("CA keys: %v", keys)
	}
}

func TestRenewalWithoutAReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	s := newPKIShell(t, shortLifetime...)
	master := redistest.Start(t, redistest.Safe...)
	replica := redistest.Start(t, append([]string{"replicaof", "127.0.0.1 " + master.Port()}, redistest.Safe...)...)
	(&redistest.Group{}).AwaitReplicas(t, master, 1)
	s.run("dona-host init h --redis-replicas 1 --store redis://"+master.Addr, 0, "")
	s.start()
	s.run("until token --service web; do sleep 0.2; done", 0, "")
	log, _ := s.background("dona svid agent --socket sock --out web --token-file token", "valid until")
	replica.Kill()
	before := strings.Count(log.String(), "new SVID")
	until(t, "three renewals", func() bool { return strings.Count(log.String(), "new SVID") >= before+3 })
}

// cert-manager replaces an intermediate's key when it renews the certificate.
func TestIntermediateReplacedInPlace(t *testing.T) {
	s := newPKIShell(t)
	s.run(opensslPKI+"cp first.chain ca.chain; cp first.key ca.key; dona-host init h --identity-ca-cert ca.chain --identity-ca-key ca.key", 0, "")
	s.run("cp second.chain ca.chain; cp second.key ca.key", 0, "")
	s.start()
	s.run("dona svid renew; openssl verify -partial_chain -CAfile second.pem h/admin/operator/cert.pem", 0, "OK")
	s.signal(syscall.SIGTERM)

	s.run("mkdir other; (cd other; "+opensslPKI+"); cp other/first.chain ca.chain; cp other/first.key ca.key", 0, "")
	if code, stderr := s.refuse(); code != exitRefused || !strings.Contains(stderr, "identity.ca_cert") {
		t.Errorf("an intermediate under another root: exit code %d: %s", code, stderr)
	}
}
