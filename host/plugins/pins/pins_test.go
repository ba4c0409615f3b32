package pins

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// picky is a probe that rejects a configuration whose mode is its version.
type picky struct{ version string }

func (p picky) Configure(_ context.Context, c struct {
	Mode string `json:"mode,omitempty"`
}) error {
	if c.Mode == p.version {
		return errors.New("unsupported mode")
	}
	return nil
}

func (picky) Check(context.Context, *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	return nil, errors.New("not called")
}

func TestMain(m *testing.M) {
	if version := os.Getenv("TEST_PROBE_VERSION"); version != "" {
		plugin.Serve(plugin.ProbeOf("p", version, picky{version}))
	}
	plugins.Dispatch(nil)
	os.Exit(m.Run())
}

func script(version string) string {
	exe, _ := os.Executable()
	return fmt.Sprintf("#!/bin/sh\nTEST_PROBE_VERSION=%s exec %q \"$@\"\n", version, exe)
}

// A fixture is one host, to which tests add checkers.
type fixture struct {
	*testing.T
	*Service
	key   ed25519.PrivateKey
	keys  []ed25519.PublicKey
	host  *node
	peers atomic.Pointer[[]*statev1.HostRecord]
}

// A node is a member. As a checker's external.Cluster, it can corrupt what it reads.
type node struct {
	*Service
	name, path, local string
	dir               *external.ClusterDir
	supervisor        *plugins.Host
	corrupt           atomic.Pointer[func([]byte) ([]byte, error)]
	stop              func()
}

func (n *node) Sync(ctx context.Context, report *donav1.PluginReport, etag string) (*donav1.SyncPluginsReply, error) {
	return n.SyncMember(ctx, n.name, report, etag)
}

func (n *node) ReadArtifact(ctx context.Context, digest string, offset int64) ([]byte, error) {
	data, err := n.Service.ReadArtifact(ctx, digest, offset)
	if corrupt := n.corrupt.Load(); corrupt != nil {
		return (*corrupt)(data)
	}
	return data, err
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	f.keys = []ed25519.PublicKey{f.key.Public().(ed25519.PublicKey)}
	f.peers.Store(new([]*statev1.HostRecord))
	f.Service = &Service{Store: embedded.OpenMemory(embedded.Options{}), Audit: audit.New("example.org"), HostID: "h",
		Hosts: func(store.ReadTx, time.Duration) ([]*statev1.HostRecord, error) { return *f.peers.Load(), nil }}
	t.Cleanup(func() { _ = f.Store.Close() })
	f.host = f.start("host/h", t.TempDir(), f.keys)
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) start(name, path string, keys []ed25519.PublicKey) (n *node) {
	n = &node{Service: f.Service, name: name, path: path, local: f.TempDir()}
	var err error
	n.dir, err = external.OpenCluster(path, keys, hclog.NewNullLogger())
	f.must(errors.Join(err, os.Chmod(path, 0o700), os.Chmod(n.local, 0o700)))
	catalog, err := external.Open(external.Options{Dir: n.local, Managed: n.dir.Catalog()})
	f.must(err)
	n.supervisor, err = plugins.New(plugins.Options{Catalog: catalog, Limits: plugins.Limits{Handshake: time.Minute, Describe: time.Minute, Configure: time.Minute, FirstHealth: time.Minute}})
	f.must(err)
	f.must(n.supervisor.Start(f.Context()))
	m := &external.Member{Dir: n.dir, LocalDir: n.local, Host: n.supervisor, Reload: n.supervisor.Reload, Cluster: n, Logger: hclog.NewNullLogger()}
	if name == f.self() {
		f.Dir, m.Cluster, m.Mirror = n.dir, f.Service, true
	}
	ctx, cancel := context.WithCancel(f.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(ctx) })
	n.stop = func() { cancel(); running.Wait(); n.supervisor.Stop(context.Background()) }
	f.Cleanup(n.stop)
	f.until(name+" to report", func() (found bool) {
		f.must(f.Store.View(ctx, func(tx store.ReadTx) error { r, err := tx.Get(reportPrefix + name); found = r.Exists(); return err }))
		return found
	})
	return n
}

func (f *fixture) until(what string, ok func() bool) {
	f.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.Fatalf("timed out waiting for %s; %s", what, f.list())
		}
	}
}

func (f *fixture) list() string {
	list, problems, err := f.List(f.Context())
	return fmt.Sprint(list, problems, err)
}

func (f *fixture) sign(version, content string, edit func(*donav1.PluginManifest)) *donav1.UploadPluginArtifactRequest {
	a := &donav1.PluginArtifact{Platform: lock.AnyPlatform, Size: int64(len(content)), Digest: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))}
	m := &donav1.PluginManifest{Kind: "probe", Name: "p", Version: version, Artifacts: []*donav1.PluginArtifact{a}}
	if edit != nil {
		edit(m)
	}
	p, err := lock.SignManifest(m, f.key)
	f.must(err)
	return &donav1.UploadPluginArtifactRequest{Plugin: p, Digest: a.Digest, Data: []byte(content)}
}

func (f *fixture) install(req *donav1.UploadPluginArtifactRequest, force bool) string {
	if _, err := f.Upload(req); err != nil {
		return err.Error()
	}
	return summary(f.Install(f.Context(), "admin", req.Plugin, force))
}

func (f *fixture) release(version string) string {
	return f.install(f.sign(version, script(version), nil), false)
}

func summary(reply *donav1.ChangePluginPinReply, err error) string {
	text := fmt.Sprintf("applied=%t error=%v", reply.GetApplied(), err)
	for _, m := range reply.GetPlugin().GetMembers() {
		text += fmt.Sprintf("\n%s %s %s", m.Member, m.State, m.Detail)
	}
	return text
}

func (f *fixture) want(got string, parts ...string) {
	f.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			f.Errorf("want %q in: %s", part, got)
		}
	}
}

// running starts the probe on a member and returns its version.
func (f *fixture) running(n *node) string {
	if err := n.supervisor.Await(f.Context(), plugins.KindProbe, "p"); err != nil {
		return err.Error()
	}
	s, _ := n.supervisor.Status(plugins.KindProbe, "p")
	return s.GetVersion()
}

func (f *fixture) useMode(mode string) {
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"mode": structpb.NewStringValue(mode)}}
	f.must(service.New(f.Store, f.Audit, "h").SetPolicy(f.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "web", Probe: "p", ProbeConfig: config}, accept, accept))
}

func TestBadArtifactsNeverRun(t *testing.T) {
	f := newFixture(t)
	f.want(f.release("1.0.0"), "applied=true")
	marker := filepath.Join(t.TempDir(), "ran")
	content := "#!/bin/sh\ntouch " + marker + "\n"
	type upload = donav1.UploadPluginArtifactRequest
	foreign := "\x7fELF" + strings.Repeat("\x00", 14) + "\xf3\x00"
	for want, edit := range map[string]func(*upload){
		"not signed":            func(u *upload) { u.Plugin.Signature = nil },
		"altered after signing": func(u *upload) { u.Plugin.Manifest[len(u.Plugin.Manifest)-1]++ },
		"is not in plugins.signing_keys_file": func(u *upload) {
			other := &fixture{T: t, key: ed25519.NewKeyFromSeed([]byte(strings.Repeat("k", ed25519.SeedSize)))}
			u.Plugin = other.sign("2.0.0", content, nil).Plugin
		},
		"it was altered":             func(u *upload) { u.Data[len(u.Data)-1] = ' ' },
		"truncated to 12 of":         func(u *upload) { u.Data = u.Data[:12] },
		"exceeds the size":           func(u *upload) { u.Data = append(u.Data, '\n') },
		"are missing":                func(u *upload) { u.Offset, u.Data = 20, u.Data[20:] },
		"not in the signed manifest": func(u *upload) { u.Digest = "../x" },
		"no artifact for the platform": func(u *upload) {
			other := f.sign("2.0.0", content+"\n", func(m *donav1.PluginManifest) { m.Artifacts[0].Platform = "plan9_mips" })
			u.Plugin, u.Digest, u.Data = other.Plugin, other.Digest, other.Data
		},
		"built for the platform linux_riscv64": func(u *upload) {
			other := f.sign("2.0.0", foreign, nil)
			u.Plugin, u.Digest, u.Data = other.Plugin, other.Digest, other.Data
		},
	} {
		u := f.sign("2.0.0", content, nil)
		edit(u)
		f.want(f.install(u, true), want)
	}
	f.want(f.install(f.sign("1.0.0", content, nil), true), "increase the version")
	command := func(m *donav1.PluginManifest) { m.Kind, m.Name, m.Program = lock.KindCommand, "c", "c.sh" }
	f.want(f.install(f.sign("1.0.0", "#!/no/such/shell\n", command), false), "applied=false", "interpreter is not available")
	f.want(f.install(f.sign("1.0.0", content, command), false), "applied=true")
	f.want(summary(f.Remove(t.Context(), "admin", "c", false))+fmt.Sprint(f.Dir.Catalog().Commands()), "STATE_OK []")
	if _, err := os.Stat(marker); err == nil {
		t.Error("a rejected artifact was executed")
	}
	f.want(f.running(f.host), "1.0.0")
	f.want(f.install(f.sign("2.0.0", content, nil), false), "applied=false")
	_, err := os.Stat(marker) // an intact copy does run
	f.must(err)
}

func TestFailedDownloadKeepsTheOldVersion(t *testing.T) {
	f := newFixture(t)
	c := f.start("checker/c", t.TempDir(), f.keys)
	f.want(f.release("1.0.0"), "checker/c STATE_OK")
	f.want(f.running(c), "1.0.0")
	for want, corrupt := range map[string]func([]byte) ([]byte, error){
		"it was altered":   func(data []byte) ([]byte, error) { return bytes.ToUpper(data), nil },
		"connection reset": func([]byte) ([]byte, error) { return nil, errors.New("connection reset") },
		"no host has it":   func([]byte) ([]byte, error) { return nil, nil },
	} {
		c.corrupt.Store(&corrupt)
		f.want(f.release("2.0.0"), "applied=false", "host/h STATE_OK", "checker/c STATE_FAILED", want)
	}
	f.want(f.running(f.host), "1.0.0")

	// With force, only the member that fails keeps the old version, also after a restart.
	f.want(f.install(f.sign("2.0.0", script("2.0.0"), nil), true), "applied=true", "checker/c STATE_FAILED")
	f.want(fmt.Sprint(f.Alarms()), "checker/c does not run the pinned version (2.0.0)")
	f.want(f.running(f.host)+f.running(c), "2.0.01.0.0")

	// It falls back on the signed URL.
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, script("3.0.0")) }))
	defer server.Close()
	defer func(original http.RoundTripper) { http.DefaultTransport = original }(http.DefaultTransport)
	http.DefaultTransport = server.Client().Transport
	f.want(f.install(f.sign("3.0.0", script("3.0.0"), func(m *donav1.PluginManifest) { m.Artifacts[0].Url = server.URL }), false), "applied=true", "checker/c STATE_OK")
	f.want(f.running(c)+fmt.Sprint(f.Alarms()), "3.0.0[]")
}

func TestUpgradeRollbackAndRemoval(t *testing.T) {
	f := newFixture(t)
	f.want(f.release("1.0.0"), "applied=true")
	f.want(summary(f.Rollback(t.Context(), "admin", "p", false)), "no previous version")
	f.useMode("2.0.0") // no process has seen it
	f.want(f.release("2.0.0"), "applied=false", "policy of service web", "unsupported mode")
	f.want(f.install(f.sign("2.1.0", script("9.0.0"), nil), false), "applied=false", "9.0.0")
	f.host.stop()
	f.host = f.start("host/h", f.host.path, f.keys)
	f.want(f.running(f.host), "1.0.0")
	for _, version := range []string{"3.0.0", "4.0.0", "4.0.0"} {
		f.want(f.release(version)+f.running(f.host), "applied=true", version)
	}
	count := func(pattern string) int {
		names, _ := filepath.Glob(filepath.Join(f.host.path, pattern))
		return len(names)
	}
	artifact := func(version string) string {
		return fmt.Sprintf("_artifacts/%x", sha256.Sum256([]byte(script(version))))
	}
	stored := func(version string) bool { return count(artifact(version)) == 1 }
	f.until("old versions to be pruned", func() bool { return count("_artifacts/*") == 5 && count("p/*") == 1 && count("_manifests/*") == 1 })
	// A rejected upload stays, because the administrator may be retrying it right now.
	if !stored("2.0.0") || !stored("9.0.0") || !stored("3.0.0") || !stored("4.0.0") {
		t.Fatal("a rejected, previous or current artifact was deleted")
	}
	for _, rejected := range []string{"2.0.0", "9.0.0"} {
		f.must(os.Chtimes(filepath.Join(f.host.path, artifact(rejected)), time.Time{}, time.Now().Add(-time.Hour)))
	}
	f.until("the rejected uploads to expire", func() bool { return count("_artifacts/*") == 3 })
	f.useMode("3.0.0")
	f.want(summary(f.Rollback(t.Context(), "admin", "p", false)), "applied=false", "unsupported mode")
	f.useMode("")
	f.want(summary(f.Rollback(t.Context(), "admin", "p", false))+f.running(f.host), "applied=true", "3.0.0")

	// A lost pin removes nothing.
	for _, lose := range []func(store.Tx) error{
		func(tx store.Tx) error { return tx.Put(pinKey("p"), []byte{0xff}) },
		func(tx store.Tx) error { return errors.Join(tx.Delete(pinKey("p")), tx.IndexDelete(pinIndex, "p")) },
	} {
		f.must(f.Store.Update(t.Context(), store.Hard, lose))
		f.until("the alarm", func() bool { return strings.Contains(fmt.Sprint(f.Alarms()), "it stays installed") })
		if f.want(f.running(f.host), "3.0.0"); !stored("3.0.0") {
			t.Error("the artifacts were deleted")
		}
		f.want(f.release("3.0.0")+fmt.Sprint(f.Alarms()), "applied=true", "[]")
	}

	down := f.start("checker/down", t.TempDir(), f.keys)
	f.until("the checker to catch up", func() bool { return f.running(down) == "3.0.0" })
	down.stop()
	_, err := f.SyncMember(t.Context(), down.name, nil, "")
	f.must(err)
	f.want(summary(f.Remove(t.Context(), "admin", "p", false)), "used by the policy of service web")
	f.want(summary(f.Remove(t.Context(), "admin", "p", true)), "applied=true", "host/h STATE_OK")
	f.want(f.running(f.host), plugins.ErrUnknown.Error())
	down = f.start(down.name, down.path, f.keys)
	f.until("the removal to reach the checker", func() bool {
		return strings.Contains(f.running(down), plugins.ErrUnknown.Error()) && count("_artifacts/*") == 0
	})
}

func TestMembersThatDoNotFollow(t *testing.T) {
	f := newFixture(t)
	off, revoked, local := f.start("checker/off", t.TempDir(), nil), f.start("checker/revoked", t.TempDir(), f.keys), f.start("checker/local", t.TempDir(), f.keys)
	f.must(os.WriteFile(local.local+"/plugins.lock", []byte(`[{name: p, version: 0.5.0, kind: probe, platforms: {linux_amd64: "sha256:`+strings.Repeat("0", 64)+`"}}]`), 0o600))
	f.peers.Store(&[]*statev1.HostRecord{{Id: "crashed", SeenMs: time.Now().Add(-time.Minute).UnixMilli()}, {Id: "old", SeenMs: time.Now().Add(time.Hour).UnixMilli()}})
	f.want(f.release("1.0.0"), "applied=true", "checker/off STATE_UNTRUSTED", "checker/revoked STATE_OK", "checker/local STATE_OVERRIDDEN version 0.5.0",
		"host/crashed STATE_UNCONFIRMED it is not responding", "host/old STATE_UNCONFIRMED it does not report")
	if f.want(f.running(off), plugins.ErrUnknown.Error()); len(f.Alarms()) != 4 {
		t.Errorf("alarms: %q", f.Alarms())
	}

	// Removing a key stops the plugin, at run time and at startup.
	f.want(f.running(revoked), "1.0.0")
	revoked.dir.SetKeys(nil)
	f.until("the plugin to stop", func() bool { return strings.Contains(f.running(revoked), plugins.ErrUnknown.Error()) })
	local.stop()
	dir, err := external.OpenCluster(local.path, []ed25519.PublicKey{make([]byte, ed25519.PublicKeySize)}, hclog.NewNullLogger())
	f.must(err)
	if left := dir.Catalog().List(t.Context(), nil); len(left) > 0 {
		t.Errorf("still installed: %v", left)
	}

	// The stopped checker never responds. An interrupted change leaves the pin as it was.
	u := f.sign("2.0.0", script("2.0.0"), nil)
	_, err = f.Upload(u)
	f.must(err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan string)
	go func() { done <- summary(f.Install(ctx, "admin", u.Plugin, false)) }()
	tasks := func() int { w, err := f.wanted(t.Context(), f.self()); f.must(err); return len(w.Tasks) }
	f.until("the trial", func() bool { return tasks() == 1 })
	cancel()
	f.want(<-done+f.running(f.host)+fmt.Sprint(" tasks=", tasks()), "context canceled", "1.0.0 tasks=0")
	short, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	results, err := f.ReloadOthers(short, plugins.ID{Kind: plugins.KindProbe, Name: "p"})
	f.want(summary(&donav1.ChangePluginPinReply{Plugin: &donav1.ClusterPlugin{Members: results}}, err), "checker/local STATE_UNCONFIRMED")
}
