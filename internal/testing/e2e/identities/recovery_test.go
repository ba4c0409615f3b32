package identities

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

var shortLifetime = []string{"--identity-ttl", "4s", "--identity-min-ttl", "1s"}

func (s *shell) enroll(dir, subject string) {
	s.t.Helper()
	s.run("token "+subject+"; dona svid issue --token-file token --out "+dir, 0, "")
}

// validFor returns the remaining lifetime of the certificate in an identity directory.
func (s *shell) validFor(dir string) time.Duration {
	var cert *x509.Certificate
	systest.Eventually(s.t, func() (err error) { // a renewal may be replacing the files
		cert, err = systest.Certificate(s.System.Path(dir))
		return err
	})
	return time.Until(cert.NotAfter)
}

func (s *shell) awaitExpiry(dir string) {
	s.t.Helper()
	systest.Until(s.t, dir+" to expire", func() bool { return s.validFor(dir) < 0 })
}

func (s *shell) awaitValid(dir string) {
	s.t.Helper()
	systest.Until(s.t, dir+" to be renewed", func() bool { return s.validFor(dir) > time.Second })
}

func hostChain(server *redistest.Server) string {
	return fmt.Sprint(server.Do("XRANGE", "{dona:default}:l:audit/@host", "-", "+"))
}

// Every program starts with an expired identity while the host is down, and recovers
// without a token or a bootstrap address.
func TestProgramsRecoverFromExpiry(t *testing.T) {
	systest.Long(t)
	s := newShell(t, shortLifetime...)
	app := systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("hello")) })
	s.run("dona-host init h", 0, "")
	s.Serve()
	identities := map[string]string{"web": "--service web", "edge": "--service edge", "agent": "--service api", "worker": "--path prod/worker/w", "checker": "--path prod/checker/c"}
	for dir, subject := range identities {
		s.enroll(dir, subject)
	}
	s.await("dona store info | grep 'svc/web has stopped renewing'", "")
	s.StopWith(syscall.SIGTERM)
	for dir := range identities {
		s.awaitExpiry(dir)
	}

	const env = "DONA_BOOTSTRAP= "
	listen, proxyMetrics, gatewayMetrics := s.System.Address(), s.System.Address(), s.System.Address()
	s.background(env+"dona register web --identity web --variant v1 --address "+app, "the SVID has expired")
	s.background(env+"dona register web --identity web --variant v1 --address "+s.System.Address()+" -- sh -c 'echo started $0; exec sleep 600' application", "started application")
	s.background(env+"dona proxy --identity edge --service web --listen "+listen+" --metrics-listen "+proxyMetrics, "listening on")
	s.background(env+"dona svid agent --socket sock --out agent", "the SVID has expired")
	s.run(`echo 'controlPlane: {gatewayTLS: {cert: worker/cert.pem, key: worker/key.pem, ca: worker/bundle.pem}}' >gateway.yaml
		echo 'controlPlane: {checkerTLS: {cert: checker/cert.pem, key: checker/key.pem, ca: checker/bundle.pem}}' >checker.yaml`, 0, "")
	s.background(env+"proxy-gateway -config gateway.yaml -auto-identity -control-plane $DONA_HOST -listen 127.0.0.1:0 -admin-listen "+gatewayMetrics, "waiting for the first snapshot")
	s.background(env+"proxy-checker -config checker.yaml -auto-identity -control-plane $DONA_HOST", "the SVID has expired")
	for _, address := range []string{proxyMetrics, gatewayMetrics} {
		s.run("curl -sS --noproxy '*' http://"+address+"/metrics", 0, "\ndona_identity_expiry_timestamp_seconds 1.")
	}

	s.Serve()
	for dir := range identities {
		s.awaitValid(dir)
	}
	s.await("curl -fs --noproxy '*' http://"+listen+"", "hello")
	s.await("! dona store info | grep 'stopped renewing'", "")
}

func TestGracePeriodExcludesRevokedAndMappedAdmins(t *testing.T) {
	systest.Long(t)
	s := newShell(t, shortLifetime...)
	s.run(`dona-host init h; echo 'identities: [{id: spiffe://dona.local/svc/ops, role: admin}]' >roles; echo "identity.roles_file: $PWD/roles" >>h/dona.yaml`, 0, "")
	s.Serve()
	s.enroll("ops", "--service ops")
	s.enroll("late", "--service late")
	s.enroll("web", "--service web")
	s.awaitExpiry("web")
	s.run("dona svid revoke svc/web", 0, "")
	s.run("dona svid renew --identity late", 0, "svc/late, valid until")
	s.run("dona svid renew --identity web", systest.ExitConfig, "is revoked")
	s.run("dona svid agent --socket sock --out web", 1, "is revoked")
	s.run("dona svid agent --socket sock --out ops", 1, "only workloads, workers and checkers")

	const asToken = `export DONA_API_TOKEN=$(dona token create ci$RANDOM --role admin --ttl 1h) DONA_IDENTITY=; dona --host $HTTPS --ca-file ops/bundle.pem svid token create `
	s.run(asToken+"--service ops", 1, "cannot create operator")
	s.run(asToken+"--service shop", 0, "expires")
}

func TestRegisterEnrollsFromATokenFile(t *testing.T) {
	systest.Long(t)
	s := newShell(t, shortLifetime...)
	s.run("dona-host init h --identity-renew-grace 0s", 0, "")
	s.Serve()
	s.run("token --service web", 0, "")
	const register = "dona register web --identity web --variant v1 --address $HTTPS --token-file token"
	s.run(register, systest.ExitUsage, "--ca-file")
	client := s.background("DONA_BOOTSTRAP= "+register+" --ca-file h/admin/operator/bundle.pem", "endpoint registered")
	s.Kill()
	s.awaitExpiry("web")
	s.Serve()
	client.WaitForOutput("identity.renew_grace is 0s")
	s.run("token --service web", 0, "")
	s.awaitValid("web")
}

// A host's certificate outlasts a foreign store, also across a restart.
func TestAdoptAfterTheHostCertificateExpired(t *testing.T) {
	systest.Long(t)
	s := newShell(t, shortLifetime...)
	server := redistest.Start(t, redistest.Safe...)
	s.run("dona-host init h --store redis://"+server.Addr, 0, "")
	s.Serve()
	for _, restart := range []bool{false, true} {
		s.enroll("web", "--service web")
		server.Do("FLUSHALL")
		s.await("(dona store info || true) | grep foreign", "")
		if restart {
			s.Kill()
			s.Serve()
		}
		const offline = "signed the host certificate without the store"
		before := strings.Count(s.Output(), offline)
		systest.Until(t, "three offline renewals", func() bool { return strings.Count(s.Output(), offline) >= before+3 })
		s.run("dona store adopt --reason lost", 0, "")
		s.await("dona services", "")
		systest.Until(t, "their audit entries", func() bool { return strings.Contains(hostChain(server), `"via":"offline"`) })
	}
	s.background("dona svid agent --socket sock --out web", "new SVID")
	if chain := hostChain(server); !strings.Contains(chain, `"via":"grace"`) {
		t.Errorf("the renewal is not audited: %s", chain)
	}
	if keys, _ := filepath.Glob(s.System.Path("h/data/ca/*.pem")); len(keys) != 1 {
		t.Errorf("CA keys: %v", keys)
	}
}

func TestRenewalWithoutAReplica(t *testing.T) {
	systest.Long(t)
	s := newShell(t, shortLifetime...)
	master := redistest.Start(t, redistest.Safe...)
	replica := redistest.Start(t, append([]string{"replicaof", "127.0.0.1 " + master.Port()}, redistest.Safe...)...)
	(&redistest.Group{}).AwaitReplicas(t, master, 1)
	s.run("dona-host init h --redis-replicas 1 --store redis://"+master.Addr, 0, "")
	s.Serve()
	s.run("token --service web", 0, "")
	client := s.background("dona svid agent --socket sock --out web --token-file token", "valid until")
	replica.Kill()
	before := strings.Count(client.Output(), "new SVID")
	systest.Until(t, "three renewals", func() bool { return strings.Count(client.Output(), "new SVID") >= before+3 })
}

// cert-manager replaces an intermediate's key when it renews the certificate.
func TestIntermediateReplacedInPlace(t *testing.T) {
	systest.Long(t)
	s := newShell(t)
	s.run(opensslPKI+"cp first.chain ca.chain; cp first.key ca.key; dona-host init h --identity-ca-cert ca.chain --identity-ca-key ca.key", 0, "")
	s.run("cp second.chain ca.chain; cp second.key ca.key", 0, "")
	s.Serve()
	s.run("dona svid renew; openssl verify -partial_chain -CAfile second.pem h/admin/operator/cert.pem", 0, "OK")
	s.StopWith(syscall.SIGTERM)

	s.run("mkdir other; (cd other; "+opensslPKI+"); cp other/first.chain ca.chain; cp other/first.key ca.key", 0, "")
	if stderr, code := s.RunToExit(); code != systest.ExitRefused || !strings.Contains(stderr, "identity.ca_cert") {
		t.Errorf("an intermediate under another root: exit code %d: %s", code, stderr)
	}
}
