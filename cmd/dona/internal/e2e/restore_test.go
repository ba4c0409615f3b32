//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

// One embedded host becomes two on Redis while its clients keep running.
func TestRestoreIntoRedis(t *testing.T) {
	s := newSandbox(t, "curl", "redis-server")
	server := redistest.Start(t, append([]string{"requirepass", "secret"}, redistest.Safe...)...)
	old := s.startMTLSHost("web", "front", "stolen")
	for _, variant := range []string{"v1", "v2"} {
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "served by ", variant) }))
		t.Cleanup(app.Close)
		s.start(variant, "dona --identity id-web register web --id %[1]s --variant %[1]s --address %s", variant, app.Listener.Addr())
	}
	s.expectEndpoints(2, 0)
	front := s.freeAddress()
	s.start("proxy", "dona --identity id-front proxy --service web --unit-header X-User --listen %s", front)
	routeTo := func(variant string) {
		s.sh("dona flag set web pin --percent 100 --variant %s", variant)
		s.untilPrinted("served by "+variant, "curl -s -H 'X-User: alice' "+front+" || true")
	}
	routeTo("v1")
	s.sh(`umask 077; dona token create ci --role viewer >token; dona svid revoke svc/stolen --reason test
		dona attest fetch web --out before; dona attest verify before --key cluster/data/attestation.pem --memory memory`)
	s.sh("dona store backup backup.db")
	routeTo("v2") // the proxy is now ahead of the backup

	s.write("password", "secret\n")
	s.sh("sed -i '/^store:/d' cluster/dona.yaml; echo 'store: redis://%s' >>cluster/dona.yaml", server.Addr)
	s.run.Env = append(s.run.Env, "DONA_REDIS_CLUSTER=grown", "DONA_REDIS_PASSWORD_FILE="+s.dir+"/password")
	const restore = "dona store restore backup.db --config cluster/dona.yaml"
	s.mustPrint(4, "another host is running", restore)
	old.signal(syscall.SIGTERM)
	old.expectExit(0)
	s.mustPrint(0, "restored backup.db into redis://", restore)
	s.mustPrint(4, "is not empty", restore)

	s.startHost("--config cluster/dona.yaml")
	s.untilPrinted("served by v1", "curl -s -H 'X-User: alice' "+front+" || true")
	second := s.freeAddress()
	own := fmt.Sprintf("DONA_GRPC_LISTEN=%s DONA_HTTP_LISTEN=%s DONA_BOOTSTRAP_LISTEN=%s", second, s.freeAddress(), s.freeAddress())
	s.sh("%s dona-host init b --join cluster/data --store redis://%s --redis-cluster grown --redis-password-file $DONA_REDIS_PASSWORD_FILE", own, server.Addr)
	s.start("second", "env %s dona-host --config b/dona.yaml", own)
	s.untilPrinted(second, "dona store info")
	s.mustPrint(0, "viewer", "dona whoami --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem --host $DONA_HTTP_LISTEN")

	s.run.Env = append(s.run.Env, "DONA_HOST="+second)
	s.untilPrinted("web", "dona services || true")
	routeTo("v2")
	s.mustPrint(0, "svc/web", "dona --identity id-web whoami")
	s.mustPrint(1, "", "dona --identity id-stolen whoami")
	s.sh("dona store check; dona attest fetch web --out after; dona attest verify after --key cluster/data/attestation.pem --memory memory")
	if log := s.read("proxy.log"); strings.Contains(log, "rejected") {
		t.Errorf("the proxy rejected a snapshot:\n%s", log)
	}
}
