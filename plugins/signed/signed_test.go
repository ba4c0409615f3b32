package signed

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/ed25519"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
	valid := &manifest{Kind: "probe", Name: "a", Version: "1.0.0", Artifacts: []*donav1.PluginArtifact{{Platform: "linux_amd64", Size: 1, Digest: "sha256:" + strings.Repeat("a", 64)}}}
	p, err := Sign(valid, private)
	must(t, err)
	_, err = Verify(p, []ed25519.PublicKey{public})
	must(t, err)
	_, err = Verify(p, nil)
	wantError(t, "another key", err, "signing key "+KeyID(public)+" is not in")
	_, err = Verify(&donav1.SignedPlugin{Manifest: p.Manifest}, []ed25519.PublicKey{public})
	wantError(t, "unsigned", err, "not signed")
	for want, edit := range map[string]func(*manifest){
		"kind":                func(m *manifest) { m.Kind = "other" },
		"name":                func(m *manifest) { m.Name = "../a" },
		"version":             func(m *manifest) { m.Version = "../1" },
		"platform":            func(m *manifest) { m.Artifacts[0].Platform = "x" },
		"digest":              func(m *manifest) { m.Artifacts[0].Digest = "../a" },
		"must have 1 to":      func(m *manifest) { m.Artifacts[0].Size = MaxSize + 1 },
		"https://":            func(m *manifest) { m.Artifacts[0].Url = "file:///a" },
		"several artifacts":   func(m *manifest) { m.Artifacts = append(m.Artifacts, proto.CloneOf(m.Artifacts[0])) },
		"must be a file name": func(m *manifest) { m.Kind, m.Program = KindCommand, "../a" },
		"CIDR":                func(m *manifest) { m.Networks = []string{"x"} },
		"newer version":       func(m *manifest) { m.ProtoReflect().SetUnknown([]byte{0x78, 1}) },
	} {
		m, altered := proto.CloneOf(valid), proto.CloneOf(p)
		edit(m)
		resigned, err := Sign(m, private)
		wantError(t, "signing", err, want)
		altered.Manifest = resigned.Manifest
		_, err = Verify(altered, []ed25519.PublicKey{public})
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

func TestUnpackRejectsBadArchives(t *testing.T) {
	link := func(name, to string) *tar.Header {
		return &tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: to}
	}
	many := make([]*tar.Header, maxEntries+1)
	for i := range many {
		many[i] = &tar.Header{Typeflag: tar.TypeDir, Name: "d/"}
	}
	for _, tc := range []struct {
		want    string
		entries []*tar.Header
	}{
		{"", []*tar.Header{{Name: "./lib/run"}, link("run", "lib/run")}},
		{"outside the directory", []*tar.Header{{Name: "../escaped"}}},
		{"outside the directory", []*tar.Header{{Name: "/" + t.TempDir() + "/escaped"}}},
		{"must point to a file inside", []*tar.Header{{Name: "run"}, link("up", "..")}},
		{"escapes", []*tar.Header{link("up", ".."), {Name: "up/escaped"}}},
		{"not a regular file", []*tar.Header{{Typeflag: tar.TypeLink, Name: "run", Linkname: "../artifact"}}},
		{"not a regular file", []*tar.Header{{Typeflag: tar.TypeFifo, Name: "run"}}},
		{"exists", []*tar.Header{{Name: "run"}, {Name: "run"}}},
		{"expands to more", []*tar.Header{{Name: "run", Size: MaxSize + 1}}},
		{"expands to more", many},
		{"unexpected EOF", []*tar.Header{{Name: "run", Size: 10}}},
		{"no file named run", []*tar.Header{{Name: "other"}}},
	} {
		var data bytes.Buffer
		zipped, dir := gzip.NewWriter(&data), t.TempDir()
		archive := tar.NewWriter(zipped)
		for _, h := range tc.entries {
			must(t, archive.WriteHeader(h))
		}
		must(t, zipped.Close())
		must(t, os.WriteFile(dir+"/artifact", data.Bytes(), 0o600))
		wantError(t, tc.entries[0].Name, Unpack(dir+"/artifact", dir+"/out", "run"), tc.want)
		if entries, _ := os.ReadDir(dir); len(entries) != 2 {
			t.Errorf("%s: files outside the directory: %v", tc.want, entries)
		}
	}
}

func TestPackIsReproducible(t *testing.T) {
	dir, out := t.TempDir(), t.TempDir()
	must(t, os.Mkdir(dir+"/lib", 0o755))
	must(t, os.WriteFile(dir+"/lib/tool", []byte("#!/bin/sh\n"), 0o755))
	must(t, os.Symlink("lib/tool", dir+"/run"))
	var first, second bytes.Buffer
	must(t, Pack(dir, &first))
	must(t, os.Chtimes(dir+"/lib/tool", time.Time{}, time.Unix(1, 0)))
	must(t, Pack(dir, &second))
	must(t, os.WriteFile(out+"/artifact", first.Bytes(), 0o600))
	must(t, Unpack(out+"/artifact", out+"/files", "run"))
	if platform, err := Platform(out + "/files/run"); platform != AnyPlatform || !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("platform %q, %v; or the archives differ", platform, err)
	}
}

func TestDownload(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/short":
			w.Header().Set("Content-Length", "10")
		case "/huge":
			w.Header().Set("Content-Length", "1000000000000")
		case "/stream":
			w.(http.Flusher).Flush()
			_, _ = w.Write(make([]byte, 100))
		case "/plain":
			http.Redirect(w, r, plain.URL, http.StatusFound)
		case "/gone":
			w.WriteHeader(http.StatusGone)
		}
		_, _ = io.WriteString(w, "12345")
	}))
	defer server.Close()
	wantError(t, "an unknown CA", Download(t.Context(), server.URL, 10, io.Discard), "certificate")
	defer func(original http.RoundTripper) { http.DefaultTransport = original }(http.DefaultTransport)
	http.DefaultTransport = server.Client().Transport
	for path, want := range map[string]string{"/": "", "/short": "truncated after 5", "/huge": "exceeds", "/stream": "exceeds", "/plain": "not HTTPS", "/gone": "status 410"} {
		wantError(t, path, Download(t.Context(), server.URL+path, 10, io.Discard), want)
	}
}
