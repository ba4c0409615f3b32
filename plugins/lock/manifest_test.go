package lock

import (
	"crypto/ed25519"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

func TestSignatureCoversTheWholeManifest(t *testing.T) {
	public, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	type manifest = donav1.PluginManifest
	valid := &manifest{Kind: "probe", Name: "a", Version: "1.0.0", Artifacts: []*donav1.PluginArtifact{{Platform: "linux_amd64", Size: MaxArtifactSize, Digest: "sha256:" + strings.Repeat("a", 64)}}}
	p, err := SignManifest(valid, private)
	must(t, err)
	_, err = VerifyManifest(p, []ed25519.PublicKey{public})
	must(t, err)
	_, err = VerifyManifest(p, nil)
	wantError(t, "another key", err, "signing key "+KeyID(public)+" is not in")
	_, err = VerifyManifest(&donav1.SignedPlugin{Manifest: p.Manifest}, []ed25519.PublicKey{public})
	wantError(t, "unsigned", err, "not signed")
	for want, edit := range map[string]func(*manifest){
		"kind":                func(m *manifest) { m.Kind = "other" },
		"name":                func(m *manifest) { m.Name = "../a" },
		"version":             func(m *manifest) { m.Version = "../1" },
		"platform":            func(m *manifest) { m.Artifacts[0].Platform = "x" },
		"digest":              func(m *manifest) { m.Artifacts[0].Digest = "../a" },
		"must have 1 to":      func(m *manifest) { m.Artifacts[0].Size = MaxArtifactSize + 1 },
		"https://":            func(m *manifest) { m.Artifacts[0].Url = "file:///a" },
		"several artifacts":   func(m *manifest) { m.Artifacts = append(m.Artifacts, proto.CloneOf(m.Artifacts[0])) },
		"must be a file name": func(m *manifest) { m.Kind, m.Program = KindCommand, "../a" },
		"CIDR":                func(m *manifest) { m.Networks = []string{"x"} },
		"newer version":       func(m *manifest) { m.ProtoReflect().SetUnknown([]byte{0x78, 1}) },
	} {
		m, altered := proto.CloneOf(valid), proto.CloneOf(p)
		edit(m)
		resigned, err := SignManifest(m, private)
		wantError(t, "signing", err, want)
		altered.Manifest = resigned.Manifest
		_, err = VerifyManifest(altered, []ed25519.PublicKey{public})
		wantError(t, want, err, "altered after signing")
	}
}

func TestOpenSSLKeys(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("missing tool: openssl")
	}
	key, keys := filepath.Join(t.TempDir(), "key"), filepath.Join(t.TempDir(), "keys")
	must(t, exec.Command("openssl", "genpkey", "-algorithm", "ed25519", "-out", key).Run())
	pem, err := exec.Command("openssl", "pkey", "-in", key, "-pubout").Output()
	must(t, err)
	private, err := ReadPrivateKey(key)
	must(t, err)
	for text, want := range map[string]string{"# ops\n" + string(pem) + string(pem): "", string(pem) + string(pem[:40]): "not valid PEM", "abc": "not valid PEM"} {
		must(t, os.WriteFile(keys, []byte(text), 0o644))
		found, err := ReadPublicKeys(keys)
		if wantError(t, text, err, want); err == nil && (len(found) != 2 || !found[1].Equal(private.Public())) {
			t.Errorf("keys: %x", found)
		}
	}
	_, err = ReadPublicKeys(key)
	wantError(t, "a private key", err, "(PRIVATE KEY) is not an Ed25519 public key")
}
