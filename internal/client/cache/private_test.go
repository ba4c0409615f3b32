package cache_test

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/dodona-project/dodona/internal/client/cache"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// trusting returns a bundle with a CA for each byte of *names.
func trusting(names *string) func() []*x509.Certificate {
	return func() (all []*x509.Certificate) {
		for _, name := range []byte(*names) {
			all = append(all, &x509.Certificate{Raw: []byte{name}})
		}
		return all
	}
}

func TestPrivateCacheFollowsItsClusterAndCaller(t *testing.T) {
	base := t.TempDir()
	open := func(key string, authorities *string) *cache.Private {
		p, err := cache.OpenPrivate(base, key, trusting(authorities))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	expect := func(key, authorities string, found bool) {
		t.Helper()
		if _, err := open(key, &authorities).Dir().LoadCallers("pay"); (err == nil) != found {
			t.Errorf("caller %s with the CAs %s: got %v, want found=%v", key, authorities, err, found)
		}
	}
	bundle := "a"
	running := open("web", &bundle)
	if err := running.Dir().SaveCallers(&donav1.CallerList{Service: "pay"}); err != nil {
		t.Fatal(err)
	}
	expect("web", "a", true)
	expect("ads", "a", false)
	expect("web", "x", false)
	for _, bundle = range []string{"ab", "b"} {
		running.Dir()
		expect("web", bundle, true)
	}
	bundle = "x"
	if running.Dir() != nil {
		t.Error("the cache is still used with another cluster's identity")
	}
}

func TestPrivateCacheRejectsUnsafeDirectories(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("requires Unix permissions")
	}
	shared, bundle := t.TempDir(), "a"
	if err := os.Mkdir(filepath.Join(shared, "dona"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(shared, "dona"), 0o777); err != nil {
		t.Fatal(err)
	}
	for _, base := range []string{shared, filepath.Join(t.TempDir(), "no-home", ".cache"), "relative"} {
		if _, err := cache.OpenPrivate(base, "web", trusting(&bundle)); err == nil {
			t.Errorf("%s was accepted", base)
		}
	}
}
