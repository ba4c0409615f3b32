//go:build linux

package cli

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// One embedded host becomes two on Redis while its clients keep running.
func TestRestoreIntoRedis(t *testing.T) {
	s := newSandbox(t, "curl", "redis-server")
	old := s.startMTLSHost("web", "front", "stolen")
	for _, variant := range []string{"v1", "v2"} {
		s.register(variant, systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "served by ", variant) }))
	}
	s.expectEndpoints(2, 0)
	front := s.Address()
	proxy := s.start("proxy", "dona --identity id-front proxy --service web --unit-header X-User --listen %s", front)
	routeTo := func(variant string) {
		s.sh("dona flag set web pin --percent 100 --variant %s", variant)
		s.untilPrinted("served by "+variant, "curl -s -H 'X-User: alice' "+front+" || true")
	}
	routeTo("v1")
	s.sh(`umask 077; dona token create ci --role viewer >token; dona svid revoke svc/stolen --reason test
		dona attest fetch web --out before; dona attest verify before --key cluster/data/attestation.pem --memory memory`)
	s.sh("dona store backup backup.db")
	routeTo("v2") // the proxy is now ahead of the backup

	redis := s.startRedis()
	s.sh("sed -i '/^store:/d' cluster/dona.yaml; echo 'store: redis://%s' >>cluster/dona.yaml", redis.Address)
	s.setenv("DONA_REDIS_CLUSTER=grown")
	const restore = "dona store restore backup.db --config cluster/dona.yaml"
	s.mustPrint(4, "another host is running", restore)
	old.signal(syscall.SIGTERM)
	old.expectExit(0)
	s.mustPrint(0, "restored backup.db into redis://", restore)
	s.mustPrint(4, "is not empty", restore)

	s.startHost("--config cluster/dona.yaml")
	s.untilPrinted("served by v1", "curl -s -H 'X-User: alice' "+front+" || true")
	second := s.Address()
	own := fmt.Sprintf("DONA_GRPC_LISTEN=%s DONA_HTTP_LISTEN=%s DONA_BOOTSTRAP_LISTEN=%s", second, s.Address(), s.Address())
	s.sh("%s dona-host init b --join cluster/data --store redis://%s --redis-cluster grown --redis-password-file $DONA_REDIS_PASSWORD_FILE", own, redis.Address)
	s.start("second", "env %s dona-host --config b/dona.yaml", own)
	s.untilPrinted(second, "dona store info")
	s.mustPrint(0, "viewer", "dona whoami --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem --host $DONA_HTTP_LISTEN")

	s.setenv("DONA_HOST=" + second)
	s.untilPrinted("web", "dona services || true")
	routeTo("v2")
	s.mustPrint(0, "svc/web", "dona --identity id-web whoami")
	s.mustPrint(1, "", "dona --identity id-stolen whoami")
	s.sh("dona store check; dona attest fetch web --out after; dona attest verify after --key cluster/data/attestation.pem --memory memory")
	if log := proxy.Output(); strings.Contains(log, "rejected") {
		t.Errorf("the proxy rejected a snapshot:\n%s", log)
	}
}
