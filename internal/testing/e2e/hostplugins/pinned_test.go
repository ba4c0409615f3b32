package hostplugins

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A production host without a required plugin is not ready, and names it. Once
// installed and pinned, the plugin runs restricted without a restart and evaluates a
// rollout, whose audit entries record its version and digest. It can be upgraded and
// rolled back.
func TestPinnedPluginMeasuresARollout(t *testing.T) {
	systest.Long(t)
	const name = "analysis-pinned"
	h, dona := startProductionHost(t, "analysis: {"+name+": {required: true, restricted: true}}")
	install := func(version string) {
		t.Helper()
		writeTestPlugin(t, h.System.Path(name), name, version)
		dona("install", h.System.Path(name))
	}
	systest.Until(t, "the host to name the missing plugin", func() bool {
		code, text := h.Get("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(text, "analysis/"+name)
	})
	conn := h.Dial()
	plugin := func() *donav1.PluginStatus {
		t.Helper()
		return workload.Plugin(t, conn, "analysis", name)
	}
	if s := plugin(); s.GetState() != "rejected" || !strings.Contains(s.GetReason(), "dona plugin lock "+name) {
		t.Errorf("the plugin is %v", s)
	}
	install("1.0.0")
	dona("lock", name)
	systest.Until(t, "the host to be ready", func() bool { code, _ := h.Get("/readyz"); return code == http.StatusOK })
	_ = conn.Close()

	h.Kill() // so that the rollout runs on a host that started with the pin
	h.Serve()
	c := workload.StartCanary(t, h, &donav1.StartRolloutRequest{Steps: []uint32{50, 100}, StepSeconds: 1, MaxErrorPercent: 100, MinRequests: 1,
		Analysis: []*donav1.AnalysisQuery{{Name: "latency", Provider: name}}})
	conn = c.Conn
	first := plugin()
	if pid := first.GetPid(); pid != 0 {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err == nil && !strings.Contains(string(text), "NoNewPrivs:\t1\n") {
			t.Errorf("it is not restricted: %s", text)
		}
	}
	c.Await(donav1.RolloutStatus_STATE_PROMOTED)

	install("1.1.0")
	dona("lock", name)
	systest.Until(t, "the upgrade", func() bool { s := plugin(); return s.GetVersion() == "1.1.0" && s.GetState() == "ready" })
	dona("lock", name+"@1.0.0")
	systest.Until(t, "the way back", func() bool { s := plugin(); return s.GetVersion() == "1.0.0" && s.GetState() == "ready" })
	if s := plugin(); s.GetDigest() != first.GetDigest() || !strings.Contains(dona("verify"), first.GetDigest()) {
		t.Errorf("the plugin is %v, and was %v", s, first)
	}
	h.Kill()
	ledger.Verify(t, h)
	ledger.ViewEmbedded(t, h, func(tx store.ReadTx) {
		if n := countEvidence(t, tx, name, "1.0.0", first.GetDigest()); n < 2 {
			t.Errorf("%d entries of the rollout name the plugin", n)
		}
	})
}

// countEvidence counts the passed checks of a plugin in the audit log, and fails if
// one has another version or digest.
func countEvidence(t *testing.T, tx store.ReadTx, name, version, digest string) (n int) {
	t.Helper()
	lines, err := tx.ReadLog("audit/web", 1, 1000)
	systest.Must(t, err)
	for _, line := range lines {
		var e struct {
			Kind     string
			Evidence []struct{ Kind, SHA256 string }
		}
		systest.Must(t, json.Unmarshal(line.Payload, &e))
		for _, ev := range e.Evidence {
			if ev.Kind != "checks" {
				continue
			}
			var blob statev1.EvidenceBlob
			if _, err := store.Load(tx, "audit/web/blob/"+ev.SHA256, &blob); err != nil || len(blob.GetData()) == 0 {
				t.Fatalf("the evidence of %s: %v", e.Kind, err)
			}
			var sum struct {
				Checks []struct {
					Provider string `json:"provider"`
					Version  string `json:"plugin_version"`
					Digest   string `json:"plugin_digest"`
					Verdict  string `json:"verdict"`
				}
			}
			systest.Must(t, json.Unmarshal(blob.Data, &sum))
			for _, c := range sum.Checks {
				if c.Provider != name || c.Verdict != "PASS" {
					continue
				}
				if n++; c.Version != version || c.Digest != digest {
					t.Errorf("%s was measured by %+v, want %s %s", e.Kind, c, version, digest)
				}
			}
		}
	}
	return n
}

// startProductionHost starts a host without --dev, which runs only pinned plugins.
// settings is YAML for its plugins section. dona runs "dona plugin" for that host.
func startProductionHost(t *testing.T, settings string) (h *systest.Host, dona func(args ...string) string) {
	t.Helper()
	h = systest.NewHost(t)
	s := h.System
	systest.Must(t, os.Mkdir(s.Path("plugins"), 0o755))
	h.Config = s.Write("dona.yaml", fmt.Sprintf("data_dir: %s\ngrpc: {plaintext: anyone-who-connects-is-an-operator}\nplugins:\n  dir: %s\n  %s\n", h.DataDir, s.Path("plugins"), settings))
	h.Flags = append(h.Flags, "--bootstrap-listen", h.Bootstrap)
	h.Serve()
	root, err := filepath.Abs("../../../..")
	systest.Must(t, err)
	return h, func(args ...string) string {
		t.Helper()
		env := []string{"DONA_HOST=" + h.GRPC, "DONA_MODULE_DIR=" + root, "DONA_PLUGIN_DIR=" + s.Path("plugins")}
		out, code := s.Exec(env, s.Program("dona"), append([]string{"plugin"}, args...)...)
		if code != 0 {
			t.Fatalf("dona plugin %q exited with %d:\n%s", args, code, out)
		}
		return out
	}
}
