//go:build linux

package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

const registryIP = "127.0.0.80"

// TestBuildAndPush runs the manual's make dist, pushes its image to a registry, and builds the
// manual's Dockerfiles on that image.
func TestBuildAndPush(t *testing.T) {
	t.Parallel()
	const image = "registry.example.org/dodona:0.10.0"
	build := manualBlock(t, "deploy/kubernetes.md", "sh", "make dist")
	if want := manualBlock(t, "install.md", "sh", "make dist") + manualBlock(t, "install.md", "sh", "skopeo"); build != want {
		t.Errorf("the pages build and push the image differently:\n%s\n%s", build, want)
	}
	user := newRegistry(t)
	if out, err := user.tryWithin(30*time.Minute, "sh", "-ec", strings.Replace(build, "amd64", runtime.GOARCH, 1)); err != nil {
		t.Fatalf("%s: %v\n%s", build, err, out)
	}
	user.run(t, "sh", "-ec", "cd dist; sha256sum -c SHA256SUMS; test -s dodona_0.10.0_"+runtime.GOARCH+".deb; test -s dodona-0.10.0.tgz")

	// BusyBox stands in for the public base image, because the test has no network.
	context := scratch(t)
	user.run(t, "sh", "-ec", `
		CGO_ENABLED=0 go build -trimpath -gcflags=all=-dwarf=false -o "$0/bin/my-check" ./examples/plugins/local-first
		base=$(buildah from scratch)
		buildah copy "$base" "$(command -v busybox)" /bin/sh
		buildah copy "$base" "$(command -v busybox)" /bin/id
		buildah config --env PATH=/usr/bin:/bin "$base"
		buildah commit "$base" python:3-slim`, context)
	for page, command := range map[string]string{
		"deploy/kubernetes.md": "dona plugin install --plugin-dir /tmp/plugins /my-check",
		"plugins/install.md":   "/bin/sh -c 'test $(id -u) = 65532 && dona-host --version'",
	} {
		dockerfile := strings.Replace(manualBlock(t, page, "dockerfile", "FROM"), "registry.example.org/dodona:VERSION", image, 1)
		user.run(t, "buildah", "build", "--pull=missing", "-t", "localhost/derived", "-f", writeFile(t, dockerfile), context)
		container := strings.TrimSpace(user.run(t, "buildah", "from", "--pull=never", "localhost/derived"))
		user.with("buildah", "run", container, "--").checkVersions(t, "v0.10.0", programs...)
		user.run(t, "sh", "-ec", "buildah run "+container+" -- "+command)
	}
}

// newRegistry starts registry.example.org. Its runner is in the checkout, where it has its own
// dist/ and build directory.
func newRegistry(t *testing.T) runner {
	dir := scratch(t)
	local.run(t, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=registry",
		"-addext", "subjectAltName=DNS:registry.example.org,IP:"+registryIP, "-keyout", dir+"/key", "-out", dir+"/cert")
	config := fmt.Sprintf(`{version: 0.1, storage: {filesystem: {rootdirectory: %[1]s/images}},
  http: {addr: "%[2]s:443", tls: {certificate: %[1]s/cert, key: %[1]s/key}}}`, dir, registryIP)
	local.start(t, "docker-registry", "serve", writeFile(t, config))
	curl.await(t, "{}", "--cacert", dir+"/cert", "https://"+registryIP+"/v2/")

	checkout, err := filepath.Abs(root)
	check(t, err)
	for _, name := range []string{"dist", ".cache/dist-build"} {
		check(t, os.MkdirAll(filepath.Join(checkout, name), 0o755))
	}
	const enter = `cd "$0"
		mount --bind "$1" dist
		mount --bind "$2" .cache/dist-build
		mount --bind "$3" /etc/hosts
		shift 3
		exec "$@"`
	storage := "[storage]\ndriver = 'vfs'\ngraphroot = '" + scratch(t) + "'\nrunroot = '" + scratch(t) + "'\n"
	return runner{
		"unshare", "--mount", "sh", "-ec", enter, checkout, scratch(t), scratch(t), writeFile(t, registryIP+" registry.example.org\n"),
		"env", "NO_PROXY=*", "no_proxy=*", "BUILDAH_ISOLATION=chroot", "CONTAINERS_STORAGE_CONF=" + writeFile(t, storage),
		"SSL_CERT_FILE=" + dir + "/cert",
	}
}

// manualBlock returns a page's first code block that begins with start.
func manualBlock(t *testing.T, page, language, start string) string {
	t.Helper()
	match := regexp.MustCompile("(?s)```" + language + "\n(" + start + ".*?)```").FindStringSubmatch(readFile(t, root+"/docs/"+page))
	if match == nil {
		t.Fatalf("%s has no example that starts with %s", page, start)
	}
	return match[1]
}
