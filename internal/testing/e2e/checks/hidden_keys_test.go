//go:build linux

package checks

import (
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/plugins/restrict"
)

const dryRunOfV1 = "dona rollout start web --canary v1 --stable v1 --dry-run --run check "

func (s *sandbox) serveV1() {
	s.Enroll("web")
	s.RegisterWeb("v1", systest.Serve(s, func(http.ResponseWriter, *http.Request) {}))
	s.ExpectEndpoints(1, 0)
}

func TestScriptsCannotReadTheKeysOfAHostFromInit(t *testing.T) {
	s := newSandbox(t)
	if restrict.LandlockVersion() == 0 {
		t.Skip("requires Landlock")
	}
	s.Export("XDG_STATE_HOME=" + s.Path("state"))
	first := s.StartMTLSHost() // it creates the attestation key
	first.SignalGroup(syscall.SIGTERM)
	first.ExpectExit(0)
	s.Sh("mkdir out keys; mv cluster/data/attestation.key keys/; echo 'audit.key_file: %s' >>cluster/dona.yaml", s.Path("keys/attestation.key"))
	s.Write("read.sh", `#!/bin/sh
cd `+s.Path()+`
for file in $(find cluster/data cluster/admin keys state -type f -o -type l) notes; do
  if cat "$file" >/dev/null 2>&1; then echo "read $file"; else echo "denied $file"; fi
done >out/result
`)
	s.Sh("chmod 700 read.sh; dona plugin install --plugin-dir cluster/plugins --exec check read.sh")
	s.StartHost("--config cluster/dona.yaml")
	s.serveV1()
	for range 2 { // the second script must read a file that is newer than the exec plugin
		s.Sh("rm -f notes; echo text >notes; echo other >keys/README; " + dryRunOfV1 + "--provider check=exec")
		result := s.Read("out/result")
		for _, want := range []string{
			"read notes", "read keys/README", "read keys/attestation.pem", // the public key
			"denied cluster/data/ca/", "denied cluster/data/store.", "denied keys/attestation.key",
			"denied cluster/admin/operator/key.pem", "denied cluster/admin/plugin-signing.key",
		} {
			if !strings.Contains(result, want) {
				t.Errorf("want %q", want)
			}
		}
		if t.Failed() || strings.Count(result, "read ") != 3 {
			t.Fatalf("the script reported:\n%s", result)
		}
	}
}

func TestAdminsWebhookCallsOnlyConfiguredServers(t *testing.T) {
	s := newSandbox(t)
	var listed, unlisted atomic.Int32
	server := "http://" + systest.Serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/judge/carts" {
			listed.Add(1)
		} else {
			unlisted.Add(1)
		}
	})
	s.StartMTLSHost()
	s.serveV1()
	try := func(path string) string {
		s.Write("check.json", `[{"name": "check", "provider": "webhook", "max_value": 1, "config": {"url": "`+server+path+`"}}]`)
		return s.Sh(dryRunOfV1 + "--analysis-file check.json 2>&1 || true")
	}
	const rejection = "plugins.analysis.webhook.servers"
	if out := try("/private"); !strings.Contains(out, rejection) {
		t.Errorf("without servers: %s", out)
	}
	s.Sh(`echo 'plugins.analysis: {webhook: {servers: [{url: "%s/judge"}]}}' >>cluster/dona.yaml; dona plugin reload analysis/webhook`, server)
	for _, path := range []string{"/private", "/judge/../private"} {
		if out := try(path); !strings.Contains(out, rejection) {
			t.Errorf("%s: %s", path, out)
		}
	}
	out := try("/judge/carts")
	if listed.Load() != 1 || unlisted.Load() != 0 {
		t.Errorf("the listed URL got %d requests, and the others %d: %s", listed.Load(), unlisted.Load(), out)
	}
}
