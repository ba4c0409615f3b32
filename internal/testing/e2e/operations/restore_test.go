//go:build linux

package operations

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
	old := s.StartMTLSHost("web", "front", "stolen")
	for _, variant := range []string{"v1", "v2"} {
		s.RegisterWeb(variant, systest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "served by ", variant) }))
	}
	s.ExpectEndpoints(2, 0)
	front := s.Address()
	proxy := s.Background("proxy", "dona --identity id-front proxy --service web --unit-header X-User --listen %s", front)
	routeTo := func(variant string) {
		s.Sh("dona flag set web pin --percent 100 --variant %s", variant)
		s.UntilPrinted("served by "+variant, "curl -s -H 'X-User: alice' "+front+" || true")
	}
	routeTo("v1")
	s.Sh(`umask 077; dona token create ci --role viewer >token; dona svid revoke svc/stolen --reason test
		dona attest fetch web --out before; dona attest verify before --key cluster/data/attestation.pem --memory memory`)
	s.Sh("dona store backup backup.db")
	routeTo("v2") // the proxy is now ahead of the backup

	redis := s.StartRedisForCommands()
	s.Sh("sed -i '/^store:/d' cluster/dona.yaml; echo 'store: redis://%s' >>cluster/dona.yaml", redis.Address)
	s.Export("DONA_REDIS_CLUSTER=grown")
	const restore = "dona store restore backup.db --config cluster/dona.yaml"
	s.MustPrint(4, "another host is running", restore)
	old.SignalGroup(syscall.SIGTERM)
	old.ExpectExit(0)
	s.MustPrint(0, "restored backup.db into redis://", restore)
	s.MustPrint(4, "is not empty", restore)

	s.StartHost("--config cluster/dona.yaml")
	s.UntilPrinted("served by v1", "curl -s -H 'X-User: alice' "+front+" || true")
	second := s.Address()
	own := fmt.Sprintf("DONA_GRPC_LISTEN=%s DONA_HTTP_LISTEN=%s DONA_BOOTSTRAP_LISTEN=%s", second, s.Address(), s.Address())
	s.Sh("%s dona-host init b --join cluster/data --store redis://%s --redis-cluster grown --redis-password-file $DONA_REDIS_PASSWORD_FILE", own, redis.Address)
	s.Background("second", "env %s dona-host --config b/dona.yaml", own)
	s.UntilPrinted(second, "dona store info")
	s.MustPrint(0, "viewer", "dona whoami --api-token-file token --ca-file $DONA_IDENTITY/bundle.pem --host $DONA_HTTP_LISTEN")

	s.Export("DONA_HOST=" + second)
	s.UntilPrinted("web", "dona services || true")
	routeTo("v2")
	s.MustPrint(0, "svc/web", "dona --identity id-web whoami")
	s.MustPrint(1, "", "dona --identity id-stolen whoami")
	s.Sh("dona store check; dona attest fetch web --out after; dona attest verify after --key cluster/data/attestation.pem --memory memory")
	if log := proxy.Output(); strings.Contains(log, "rejected") {
		t.Errorf("the proxy rejected a snapshot:\n%s", log)
	}
}
