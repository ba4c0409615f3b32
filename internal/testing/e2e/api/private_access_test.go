//go:build linux

package api

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

func (s *sandbox) enrollPath(path, dir string) {
	token := strings.Fields(s.Sh("dona svid token create --path %s", path))[1]
	s.Sh("DONA_TOKEN=%s dona svid issue --path %s --out %s", token, path, dir)
}

func TestRevokedAdminsTokenChangesNoFlag(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	s.enrollPath("admin/alice", "alice")
	s.Sh(`umask 077
		dona --identity alice token create laptop --role admin >admin.token
		dona --identity alice token create pipeline --role deployer --service web >deployer.token`)
	const withToken = "dona --ca-file alice/bundle.pem --host $DONA_HTTP_LISTEN --api-token-file "
	s.Sh(withToken + "admin.token flag set web before --type bool")

	out := s.Sh("dona svid revoke admin/alice")
	if !strings.Contains(out, "pipeline") || strings.Contains(out, "laptop") {
		t.Errorf("the revocation must list only the deployer's token:\n%s", out)
	}
	s.MustPrint(1, "revoked", withToken+"admin.token flag set web after --type bool")
	s.Sh(withToken + "deployer.token flag set web deployed --type bool")
	if flags := s.Sh("dona flag list web"); strings.Contains(flags, "after") || !strings.Contains(flags, "deployed") {
		t.Errorf("the flags are:\n%s", flags)
	}
	s.MustPrint(0, "apitoken.revoke", "dona attest fetch --all --full --out report >/dev/null; grep -rhoF apitoken.revoke report")
}

func TestProxyCachesServerOnlyFlagsOnlyWhileNamed(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("blog")
	s.Sh(`dona flag set pay limit --type number --default 500 --server-only --match 'email in vip@example.org -> 9000'
		dona flag set pay visible-flag --type bool`)
	s.Background("proxy", "dona proxy --identity id-blog --service pay --listen %s --cache-dir cache", s.Address())
	caches := func(text string) bool { return s.Command("grep -rqF "+text+" cache").Run() == nil }
	systest.Until(s, "the disk cache", func() bool { return caches("visible-flag") })
	if caches("vip@example.org") {
		t.Fatal("the disk cache of blog has a server-only flag of pay")
	}
	const explain = "dona explain pay --caller-service blog --attr email=vip@example.org"
	s.MustPrint(0, "blog does not receive this flag, which is server-only", explain)

	s.MustPrint(0, "with every workload; server-only flags with blog", "dona share set pay --consumer '*,blog'")
	systest.Until(s, "the flag in the cache", func() bool { return caches("vip@example.org") })
	s.MustPrint(0, `"value":9000`, explain+" --flag limit --json")

	s.Sh("dona share clear pay")
	systest.Until(s, "a cache without the flag", func() bool { return !caches("vip@example.org") && caches("visible-flag") })
}

func TestGatewayOfAnotherEnvironmentGetsNoProxies(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	s.Write("pool.yaml", "cluster: {id: default}\n")
	s.Sh("dona pool config publish pool.yaml")
	startGateway := func(environment, id string) *shell.Process {
		s.enrollPath(environment+"/worker/"+id, id)
		s.Write(id+".yaml", strings.ReplaceAll("controlPlane:\n  gatewayTLS: {cert: ID/cert.pem, key: ID/key.pem, ca: ID/bundle.pem}\n", "ID", id)+
			"gateway:\n  listen: "+s.Address()+"\n")
		return s.Background(id, "proxy-gateway -config %s.yaml -control-plane $DONA_HOST -admin-listen %s", id, s.Address())
	}
	startGateway("prod", "gw-1")
	s.UntilPrinted("gw-1", "dona pool workers")
	startGateway("stage", "w3").WaitForOutput("this pool serves prod")
	if workers := s.Sh("dona pool workers"); strings.Contains(workers, "w3") {
		t.Errorf("the workers are:\n%s", workers)
	}
}
