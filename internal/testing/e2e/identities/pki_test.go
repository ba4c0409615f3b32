package identities

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// opensslPKI creates a root, two intermediates without URI SANs, and leaves with keys in
// the traditional encodings.
const opensslPKI = `
ec() { openssl ecparam -name prime256v1 -genkey -out $1; }
sign() { openssl req -new -key $1 -subj /CN=$RANDOM | openssl x509 -req -CA $2.pem -CAkey $2.key -set_serial $RANDOM -days 90 -extfile <(printf "$3"); }
ec root.key
openssl req -x509 -key root.key -subj /CN=root -days 365 -out root.pem
for ca in first second; do
  ec $ca.key
  sign $ca.key root 'basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\nsubjectKeyIdentifier=hash' >$ca.pem
  cat $ca.pem root.pem >$ca.chain
done
mkdir -p host admin ns/shop/sa
ec host/key.pem
ec ns/shop/sa/key.pem
openssl genrsa -traditional -out admin/key.pem 2048
for role in host admin ns/shop/sa; do
  sign $role/key.pem first "keyUsage=critical,digitalSignature\nsubjectAltName=URI:spiffe://dona.local/$role/x" >$role/cert.pem
  cat first.pem >>$role/cert.pem
  cp root.pem $role/bundle.pem
done
`

// shell runs scripts in the system's directory, with the programs on PATH. They must
// initialize the host in the directory h.
type shell struct {
	*systest.Host
	t       *testing.T
	env     []string
	started int // background commands
}

func newShell(t *testing.T, hostFlags ...string) *shell {
	systest.Tool(t, "openssl")
	systest.Tool(t, "curl")
	programs := systest.Programs(t)
	h := systest.New(t, programs).NewHost("h")
	h.Config, h.Flags = h.System.Path("h/dona.yaml"), slices.Concat(h.Flags, hostFlags, []string{"--bootstrap-listen", h.Bootstrap})
	return &shell{Host: h, t: t, env: []string{
		"PATH=" + programs + ":" + os.Getenv("PATH"), "WORK=" + h.System.Path(), "HTTPS=" + h.HTTP,
		"DONA_HOST=" + h.GRPC, "DONA_BOOTSTRAP=" + h.Bootstrap, "DONA_IDENTITY=h/admin/operator",
	}}
}

const prelude = `cd "$WORK"; umask 077; token() { dona svid token create "$@" | awk '$1 == "token" {print $2}' >token; }; `

func (s *shell) try(script string, code int, want string) error {
	s.t.Helper()
	if out, got := s.System.Exec(s.env, "bash", "-eo", "pipefail", "-c", prelude+script); got != code || !strings.Contains(out, want) {
		return fmt.Errorf("%s\nexit code %d, want %d and %q:\n%s", script, got, code, want, out)
	}
	return nil
}

// run expects an exit code and a part of the output.
func (s *shell) run(script string, code int, want string) {
	s.t.Helper()
	systest.Must(s.t, s.try(script, code, want))
}

// await polls a read-only script until it succeeds with a part of the output.
func (s *shell) await(script, want string) {
	s.t.Helper()
	systest.Eventually(s.t, func() error { return s.try(script, 0, want) })
}

// background starts one command and waits until its output contains ready.
func (s *shell) background(command, ready string) *systest.Process {
	s.t.Helper()
	s.started++
	p := s.System.Start(fmt.Sprint("background", s.started), s.env, "bash", "-c", prelude+"exec env "+command)
	p.WaitForOutput(ready)
	return p
}

func TestIntermediateCA(t *testing.T) {
	systest.Long(t)
	s := newShell(t, "--identity-ttl", "8s", "--identity-min-ttl", "1s")
	s.run(opensslPKI, 0, "")
	s.run("cat root.pem first.pem >reversed; dona-host init h --identity-ca-cert reversed --identity-ca-key first.key", systest.ExitConfig, "signing CA first")
	s.run("chmod 440 first.key; ln -s first.key link; dona-host init h --identity-ca-cert first.chain --identity-ca-key link --bootstrap-reach tls", 0, "")
	s.run("echo 'identity: {sans: [a.example.org, 192.0.2.1]}' >>h/dona.yaml", 0, "")
	s.Serve()
	s.run("curl -sS --noproxy '*' --cacert root.pem --connect-to ::$HTTPS https://a.example.org/healthz", 0, "ok")
	s.run("dona --identity admin services", 0, "")

	// The single-use token survives both failed attempts.
	const issue = "dona svid issue --token-file token --out bob "
	s.run("token --path admin/bob; "+issue, 1, "--ca-file")
	s.run(issue+"--ca-file second.pem", 1, "TLS handshake")
	s.run("dona svid token list", 0, "/admin/bob")
	s.run(issue+"--ca-file root.pem; cmp root.pem bob/bundle.pem; openssl verify -CAfile root.pem -untrusted bob/cert.pem bob/cert.pem", 0, "OK")

	s.run("dona svid ca prepare --existing", 1, "found 0")
	s.run("mkdir -p h/data/ca; cat second.chain second.key >h/data/ca/next.pem; dona svid ca prepare --existing; dona svid ca activate", 0, "")
	s.run("dona-host operator h; openssl verify -partial_chain -CAfile second.pem h/admin/operator/cert.pem", 0, "OK")
	s.run("dona svid revoke admin/bob; dona-host operator h --name bob", 1, "revoked")
	s.run("dona svid reinstate admin/bob; dona-host operator h --name bob; dona --identity h/admin/bob svid list", 0, "local:recovery")
	s.run("dona --identity bob services", 1, "revoked")
	s.run("dona svid ca retire", 1, "valid until")
	s.run("until dona svid ca retire --force 2>error; do grep 'valid until' error || { cat error; exit 1; }; sleep 0.5; done", 0, "")
	s.run("dona services", 0, "")
}

func TestRevokedOperatorDoesNotReplaceTheCA(t *testing.T) {
	systest.Long(t)
	s := newShell(t)
	s.run("dona-host init h", 0, "")
	s.Serve()
	s.run("dona svid revoke admin/bob", 0, "its admin API tokens are revoked")
	s.StopWith(syscall.SIGTERM)
	s.run("dona-host operator h --new-authority --name bob", systest.ExitFailed, "--name")
	s.run("dona-host operator h --name ann; cmp h/admin/{ann,operator}/bundle.pem", 0, "")
}

func TestExternalIdentities(t *testing.T) {
	systest.Long(t)
	s := newShell(t)
	s.run(opensslPKI+"dona-host init h", 0, "")
	s.run(`echo 'identities: [{id: spiffe://dona.local/ns/shop/sa/x, role: workload, name: web}]' >roles; echo "identity.roles_file: $PWD/roles" >>h/dona.yaml`, 0, "")
	s.Flags = append(s.Flags, "--identity-dir", s.System.Path("host"))
	s.Serve()
	s.run("cp -r admin before; dona --identity admin svid renew", 1, "your own PKI")
	s.run("diff -r admin before; dona --identity admin services", 0, "")

	s.env = append(s.env, "DONA_IDENTITY=admin")
	s.run("dona register other --identity ns/shop/sa --variant v1 --address $HTTPS", 1, "identity")
	s.background("dona register web --identity ns/shop/sa --variant v1 --address $HTTPS", "endpoint registered")
	s.run("dona svid revoke spiffe://dona.local/ns/shop/sa/x", 0, "revoked")
	s.await("! dona status web | grep $HTTPS", "")
}

// TestReenrollment replaces the revoked identity of a workload that keeps running.
func TestReenrollment(t *testing.T) {
	systest.Long(t)
	s := newShell(t)
	s.run("dona-host init h", 0, "")
	s.Serve()
	const enroll = "token --service web; dona svid issue --token-file token --out web"
	s.run(enroll+"; cp -r web stolen", 0, "")
	s.background("dona register web --identity web --variant v1 --address $HTTPS", "endpoint registered")
	s.run("dona svid revoke svc/web", 0, "")
	s.await("! dona status web | grep $HTTPS", "")
	s.run(enroll, 1, "dona svid reinstate")
	s.run("dona svid reinstate svc/web; "+enroll+"", 0, "")
	s.await("dona status web | grep $HTTPS", "")
	s.run("dona --identity stolen svid renew", 1, "revoked")
}

func TestWorkloadAPI(t *testing.T) {
	systest.Long(t)
	s := newShell(t)
	s.run("dona-host init h", 0, "")
	s.Serve()
	agent := func(name, subject string) (env string) {
		s.run("token "+subject, 0, "")
		s.background("dona svid agent --token-file token --socket "+name, "valid until")
		return "DONA_IDENTITY= SPIFFE_ENDPOINT_SOCKET=unix://$WORK/" + name + " "
	}
	admin, web, host := agent("admin", "--path admin/bob"), agent("web", "--service web"), agent("host", "--path host/second")

	s.background(web+"dona register web --variant v1 --address $HTTPS", "")
	s.await(""+admin+"dona status web | grep $HTTPS", "")

	address := s.System.Address()
	second := "dona-host --identity-workload-api --data-dir second --http-listen 127.0.0.1:0 --bootstrap-listen 127.0.0.1:0 --grpc-listen " + address
	s.run(web+second, systest.ExitConfig, "/host/<id>")
	s.run("SPIFFE_ENDPOINT_SOCKET= "+second, systest.ExitConfig, "unix://")
	s.background(host+second, "serving")
	s.run(admin+"dona services --host "+address, 0, "")
	s.run("DONA_IDENTITY= SPIFFE_ENDPOINT_SOCKET=unix://$WORK/none dona services --timeout 1s", systest.ExitConfig, "no SVID from")

	dev := systest.NewHost(t)
	dev.Serve()
	s.run(admin+"dona services --host "+dev.GRPC, 0, "")
}

func TestAgentExitsWithASpentToken(t *testing.T) {
	systest.Long(t)
	s := newShell(t, "--identity-ttl", "5s", "--identity-min-ttl", "1s")
	s.run("dona-host init h --identity-renew-grace 0s", 0, "")
	s.Serve()
	s.run("token --service web", 0, "")
	agent := s.background("dona svid agent --token-file token --socket sock --out web --ca-file h/admin/operator/bundle.pem", "valid until")
	s.Kill()
	s.awaitExpiry("web")
	s.Serve()
	agent.WaitForOutput("restart the agent with a new token")
	if code := agent.Wait(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
}
