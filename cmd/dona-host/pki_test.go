package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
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

// pkiShell runs commands against a host that is initialized in the directory h.
type pkiShell struct {
	*process
	t   *testing.T
	dir string
	env []string
}

func newPKIShell(t *testing.T, hostArgs ...string) *pkiShell {
	t.Parallel()
	hostProgram := binary(t)
	for _, name := range []string{"openssl", "curl"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip("missing tool: " + name)
		}
	}
	dir, err := os.MkdirTemp("", "pki") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	p, bootstrap := newProcess(t), freePort(t)
	p.dir, p.config, p.args = dir+"/h/data", dir+"/h/dona.yaml", append(hostArgs, "--bootstrap-listen", bootstrap)
	return &pkiShell{p, t, dir, []string{
		"PATH=" + filepath.Dir(hostProgram) + ":" + filepath.Dir(donaProgram(t)) + ":" + os.Getenv("PATH"), "WORK=" + dir, "HTTPS=" + p.http,
		"DONA_HOST=" + p.grpc, "DONA_BOOTSTRAP=" + bootstrap, "DONA_IDENTITY=h/admin/operator",
	}}
}

const pkiPrelude = `cd "$WORK"; umask 077; token() { dona svid token create "$@" | awk '$1 == "token" {print $2}' >token; }; `

// run expects an exit code and a part of the output.
func (s *pkiShell) run(script string, code int, want string) {
	s.t.Helper()
	if out, got := tool(s.t, s.env, "bash", "-eo", "pipefail", "-c", pkiPrelude+script); got != code || !strings.Contains(out, want) {
		s.t.Fatalf("%s\nexit code %d, want %d and %q:\n%s", script, got, code, want, out)
	}
}

// background starts one command. wait returns its exit code.
func (s *pkiShell) background(command, ready string) (log *logBuffer, wait func() int) {
	s.t.Helper()
	log = new(logBuffer)
	cmd := exec.Command("bash", "-c", pkiPrelude+"exec env "+command)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), s.env...), log, log
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		if s.t.Failed() {
			s.t.Logf("%s:\n%s", command, log)
		}
	})
	until(s.t, command, func() bool { return strings.Contains(log.String(), ready) })
	return log, func() int { _ = cmd.Wait(); return cmd.ProcessState.ExitCode() }
}

func TestIntermediateCA(t *testing.T) {
	s := newPKIShell(t, "--identity-ttl", "8s", "--identity-min-ttl", "1s")
	s.run(opensslPKI, 0, "")
	s.run("cat root.pem first.pem >reversed; dona-host init h --identity-ca-cert reversed --identity-ca-key first.key", exitConfig, "signing CA first")
	s.run("chmod 440 first.key; ln -s first.key link; dona-host init h --identity-ca-cert first.chain --identity-ca-key link --bootstrap-reach tls", 0, "")
	s.run("echo 'identity: {sans: [a.example.org, 192.0.2.1]}' >>h/dona.yaml", 0, "")
	s.start()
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
	s.run("until dona svid ca retire --force; do sleep 1; done; dona services", 0, "")
}

func TestRevokedOperatorDoesNotReplaceTheCA(t *testing.T) {
	s := newPKIShell(t)
	s.run("dona-host init h", 0, "")
	s.start()
	s.run("dona svid revoke admin/bob", 0, "dona token list")
	s.signal(syscall.SIGTERM)
	s.run("dona-host operator h --new-authority --name bob", exitFailed, "--name")
	s.run("dona-host operator h --name ann; cmp h/admin/{ann,operator}/bundle.pem", 0, "")
}

func TestExternalIdentities(t *testing.T) {
	s := newPKIShell(t)
	s.run(opensslPKI+"dona-host init h", 0, "")
	s.run(`echo 'identities: [{id: spiffe://dona.local/ns/shop/sa/x, role: workload, name: web}]' >roles; echo "identity.roles_file: $PWD/roles" >>h/dona.yaml`, 0, "")
	s.args = append(s.args, "--identity-dir", s.dir+"/host")
	s.start()
	s.run("cp -r admin before; dona --identity admin svid renew", 1, "your own PKI")
	s.run("diff -r admin before; dona --identity admin services", 0, "")

	s.env = append(s.env, "DONA_IDENTITY=admin")
	s.run("dona register other --identity ns/shop/sa --variant v1 --address $HTTPS", 1, "identity")
	s.background("dona register web --identity ns/shop/sa --variant v1 --address $HTTPS", "endpoint registered")
	s.run("dona svid revoke spiffe://dona.local/ns/shop/sa/x; while dona status web | grep $HTTPS; do sleep 0.2; done", 0, "revoked")
}

// TestReenrollment replaces the revoked identity of a workload that keeps running.
func TestReenrollment(t *testing.T) {
	s := newPKIShell(t)
	s.run("dona-host init h", 0, "")
	s.start()
	const enroll = "token --service web; dona svid issue --token-file token --out web"
	s.run(enroll+"; cp -r web stolen", 0, "")
	s.background("dona register web --identity web --variant v1 --address $HTTPS", "endpoint registered")
	s.run("dona svid revoke svc/web; while dona status web | grep $HTTPS; do sleep 0.2; done", 0, "")
	s.run(enroll, 1, "dona svid reinstate")
	s.run("dona svid reinstate svc/web; "+enroll+"; until dona status web | grep $HTTPS; do sleep 0.2; done", 0, "")
	s.run("dona --identity stolen svid renew", 1, "revoked")
}

func TestWorkloadAPI(t *testing.T) {
	s := newPKIShell(t)
	s.run("dona-host init h", 0, "")
	s.start()
	agent := func(name, subject string) (env string) {
		s.run("token "+subject, 0, "")
		s.background("dona svid agent --token-file token --socket "+name, "valid until")
		return "DONA_IDENTITY= SPIFFE_ENDPOINT_SOCKET=unix://$WORK/" + name + " "
	}
	admin, web, host := agent("admin", "--path admin/bob"), agent("web", "--service web"), agent("host", "--path host/second")

	s.background(web+"dona register web --variant v1 --address $HTTPS", "")
	s.run("until "+admin+"dona status web | grep $HTTPS; do sleep 0.2; done", 0, "")

	address := freePort(t)
	second := "dona-host --identity-workload-api --data-dir second --http-listen 127.0.0.1:0 --bootstrap-listen 127.0.0.1:0 --grpc-listen " + address
	s.run(web+second, exitConfig, "/host/<id>")
	s.run("SPIFFE_ENDPOINT_SOCKET= "+second, exitConfig, "unix://")
	s.background(host+second, "serving")
	s.run(admin+"dona services --host "+address, 0, "")
	s.run("DONA_IDENTITY= SPIFFE_ENDPOINT_SOCKET=unix://$WORK/none dona services --timeout 1s", exitConfig, "no SVID from")

	dev := newProcess(t)
	dev.start()
	s.run(admin+"dona services --host "+dev.grpc, 0, "")
}

func TestAgentExitsWithASpentToken(t *testing.T) {
	s := newPKIShell(t, "--identity-ttl", "5s", "--identity-min-ttl", "1s")
	s.run("dona-host init h --identity-renew-grace 0s", 0, "")
	s.start()
	s.run("token --service web", 0, "")
	log, wait := s.background("dona svid agent --token-file token --socket sock --out web --ca-file h/admin/operator/bundle.pem", "valid until")
	s.kill()
	s.run("while openssl x509 -in web/cert.pem -checkend 0; do sleep 0.5; done", 0, "")
	s.start()
	until(t, "the agent's error", func() bool { return strings.Contains(log.String(), "restart the agent with a new token") })
	if code := wait(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
}
