//go:build linux

package acceptance

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"
)

// as runs commands as another user, with an empty environment.
func (r runner) as(user, group, path string) runner {
	return r.with("setpriv", "--reuid", user, "--regid", group, "--clear-groups", "env", "-i", "-C", "/", "PATH="+path)
}

// isolated gives each command its own loopback interface.
var isolated = runner{"unshare", "--net", "sh", "-ec", `ip link set lo up; exec "$@"`, "sh"}

func TestChecksums(t *testing.T) {
	out := local.run(t, "env", "-C", *artifacts, "LC_ALL=C", "sha256sum", "--strict", "-c", "SHA256SUMS")
	files, _ := filepath.Glob(*artifacts + "/dodona*")
	if strings.Count(out, ": OK") != len(files) {
		t.Errorf("the checksums do not cover %q:\n%s", files, out)
	}
}

func TestArchive(t *testing.T) {
	t.Parallel()
	dir := scratch(t)
	local.run(t, "tar", "-xf", artifact(t, "*_linux_"+runtime.GOARCH+".tar.gz"), "-C", dir, "--strip-components=1")
	user := isolated.as("65534", "65534", dir+"/bin")
	user.checkVersions(t, "v"+version(t), programs...)
	user.run(t, "dona", "demo")
}

// overlay returns a writable view of this machine's root, with a copy of file in /tmp/package.
func overlay(t *testing.T, file string) string {
	dir := scratch(t)
	local.run(t, "sh", "-ec", `
		mkdir $1/upper $1/work $1/root
		mount -t overlay overlay -o lowerdir=/,upperdir=$1/upper,workdir=$1/work $1/root
		mount -t proc proc $1/root/proc
		mount --bind /dev $1/root/dev
		mount -t tmpfs run $1/root/run
		mount -t tmpfs tmp $1/root/tmp
		cp "$2" $1/root/tmp/package`, "sh", dir, file)
	return dir + "/root"
}

func TestDeb(t *testing.T) {
	t.Parallel()
	dir := overlay(t, artifact(t, "*_"+runtime.GOARCH+".deb"))
	testPackage(t, dir, "127.0.0.2", "dpkg --no-triggers -i", "dpkg --no-triggers --purge")

	system := isolated.with("chroot", dir, "env", "-u", "TMPDIR")
	units := []string{"dona-host", "dona-proxy", "proxy-gateway", "proxy-checker", "dona-agent@gateway", "dona-browser@1"}
	for _, unit := range units {
		file := "/usr/lib/systemd/system/" + unit + ".service"
		// Unknown settings are only warnings.
		if out := system.run(t, "systemd-analyze", "verify", "--recursive-errors=no", file); out != "" {
			t.Errorf("%s: %s", unit, out)
		}
		system.run(t, "systemd-analyze", "security", "--offline=yes", "--threshold=20", file)
	}
	system.as("65534", "65534", "/usr/bin").run(t, "dona", "demo")
	checkTour(t, system.as("65534", "65534", "/usr/bin"))
}

// checkTour runs the tour, and then reads the auditor's page, whose path is its last word.
func checkTour(t *testing.T, user runner) {
	out, err := user.tryWithin(10*time.Minute, "dona", "tour")
	if err != nil {
		t.Fatalf("dona tour: %v\n%s", err, out)
	}
	words := strings.Fields(out)
	if page := user.run(t, "cat", words[len(words)-1]); !strings.Contains(page, "recorded calls from inside boundary eu") {
		t.Errorf("the auditor's page has no conclusion:\n%s", page)
	}
}

func TestRPM(t *testing.T) {
	t.Parallel()
	arch := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]
	// Debian's rpm database does not list the shell or useradd.
	testPackage(t, overlay(t, artifact(t, "*."+arch+".rpm")), "127.0.0.3", "rpm -U --nodeps --replacepkgs", "rpm -e")
}

// testPackage checks that data survives an upgrade and a removal. It leaves the package installed.
func testPackage(t *testing.T, dir, ip, installer, remover string) {
	system := local.with("chroot", dir, "env", "-u", "TMPDIR")
	install := strings.Fields(installer + " /tmp/package")
	system.run(t, install...)
	system.checkVersions(t, "v"+version(t), programs...)
	system.run(t, "bash", "-ec", ". /usr/share/bash-completion/completions/dona; complete -p dona")

	unit := readFile(t, dir+"/usr/lib/systemd/system/dona-host.service")
	setting := func(key string) string {
		return regexp.MustCompile(`(?m)^` + key + `=(.*)`).FindStringSubmatch(unit)[1]
	}
	service := system.as(setting("User"), setting("User"), "/usr/bin")
	service.run(t, "dona-host", "init", "/var/lib/dona", "--grpc-listen", ip+":7700", "--bootstrap-listen", ip+":7701", "--http-listen", ip+":7702")
	dona := service.with("dona", "--host", ip+":7700", "--identity", "/var/lib/dona/admin/operator")
	stop := service.start(t, strings.Fields(setting("ExecStart"))...)
	dona.await(t, "version "+version(t), "store", "info")
	dona.run(t, "flag", "set", "web", "kept-flag", "--percent", "10", "--variant", "v2")

	const edited = "DONA_HOST=dona.example.org:7600\n"
	check(t, os.WriteFile(dir+"/etc/dona/clients.env", []byte(edited), 0o644))
	system.run(t, install...) // the same version also runs the upgrade scripts
	if got := readFile(t, dir+"/etc/dona/clients.env"); got != edited {
		t.Errorf("the upgrade replaced clients.env with %q", got)
	}
	// Built-in plugins run the host's executable, which the upgrade has replaced.
	dona.run(t, "plugin", "reload", "strategy/least-connections")
	check(t, stop())

	system.run(t, strings.Fields(remover+" dodona")...)
	system.run(t, "test", "!", "-e", "/usr/bin/dona-host")
	system.run(t, install...)
	stop = service.start(t, strings.Fields(setting("ExecStart"))...)
	dona.await(t, "kept-flag", "flag", "list", "web")
	check(t, stop())
}
