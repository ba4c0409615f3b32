//go:build linux

package acceptance

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"
)

// TestGoInstall publishes the working tree as a tagged Git repository and installs from it.
// Unlike a build in the checkout, this fails on replace directives and on embedded files
// that a module archive omits.
func TestGoInstall(t *testing.T) {
	t.Parallel()
	const repository = "github.com/dodona-project/dodona"
	const tag = "v0.999.0"
	dir := scratch(t)
	local.run(t, "git", "init", "--quiet", "--bare", dir+"/git")
	git := runner{"git", "-C", root, "--git-dir", dir + "/git", "--work-tree", ".", "-c", "user.name=test", "-c", "user.email=test@example.org"}
	git.run(t, "add", "--all")
	git.run(t, "commit", "--quiet", "--no-gpg-sign", "--message", "test")
	git.run(t, "tag", "--no-sign", tag)

	// The overlay supplies the dependencies offline and keeps the tag out of the real module cache.
	goTool := cmp.Or(os.Getenv("GO"), "go")
	cache := strings.TrimSpace(local.run(t, goTool, "env", "GOMODCACHE"))
	overlaid := runner{"unshare", "--mount", "sh", "-ec", `
		cd "$1"; mkdir upper work
		mount -t overlay overlay -o "lowerdir=$2,upperdir=upper,workdir=work" "$2"
		shift 2; exec "$@"`, "sh", dir, cache}
	// This compiles every package of the repository again, which takes minutes on a busy machine.
	// Optimization and debugging information would add to that, and do not affect what is tested.
	out, err := overlaid.tryWithin(20*time.Minute, "env", "GOBIN="+dir+"/bin", "GOPROXY=file://"+cache+"/cache/download", "GONOPROXY="+repository, "GOSUMDB=off",
		"GODEBUG=goindex=0", // the build cache would keep the tag's file list from an earlier run
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+dir+"/git.insteadOf", "GIT_CONFIG_VALUE_0=https://"+repository,
		goTool, "install", "-gcflags="+repository+"/...=-N -l -dwarf=false", "-ldflags=-w", repository+"/cmd/...@"+tag)
	if err != nil {
		t.Fatalf("go install: %v\n%s", err, out)
	}

	user := isolated.as("65534", "65534", dir+"/bin")
	user.checkVersions(t, tag, programs...)
	user.run(t, "dona", "demo")
}
