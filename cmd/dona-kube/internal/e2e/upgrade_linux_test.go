package e2e

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var previousDist = flag.String("previous", "", "absolute path of the previous release's packages, for TestKubeletUpgrade")

const (
	guideImage = "registry.example.org/dodona"
	hostReady  = "kubectl -n dodona rollout status statefulset/dodona-host --timeout 5m"
)

// TestKubeletUpgrade follows the guide's backup, upgrade, way back and restores on a real node.
// Flags mark the state of the store at each backup.
func TestKubeletUpgrade(t *testing.T) {
	c := startNode(t)
	busybox, err := exec.LookPath("busybox")
	c.check(err)
	c.importImage("docker.io/library/busybox:stable", busybox, "", "bin/sh", "bin/mv")
	c.write("values.yaml", c.guide("proxy"))
	previous := c.useRelease(*previousDist)
	c.follow("kubectl create namespace")
	c.write("shop.yaml", strings.Join(c.guideManifests(), "---\n"))
	c.run("kubectl apply -f shop.yaml")
	c.run("kubectl -n shop rollout status deployment/checkout --timeout 10m")
	for _, ip := range strings.Fields(c.run("kubectl -n dodona get pods -l app.kubernetes.io/component=proxy -o jsonpath={..status.podIP}")) {
		c.awaitOK("http://" + ip + ":8080")
	}
	proxy := "http://" + c.resolve("dodona-proxy.dodona.svc.cluster.local.").String() + ":8080"
	c.awaitOK(proxy)
	requests := c.send(20, proxy)
	c.backUp("before-upgrade")

	current := c.useRelease(*dist)
	c.follow("helm upgrade")
	c.asAdmin("dona flag set notes after-upgrade --percent 10 --variant v1")
	c.expectHost(current, "after-upgrade before-upgrade")

	c.useRelease(*previousDist)
	c.run("helm rollback dodona -n dodona")
	c.expectHost(previous, "after-upgrade before-upgrade")
	c.restore(previous, c.restoreCommands())
	c.expectHost(previous, "before-upgrade")
	c.asAdmin("dona store check; dona store release")

	c.useRelease(*dist)
	c.follow("helm upgrade")
	c.backUp("before-restore")
	c.asAdmin("dona flag set notes lost --percent 10 --variant v1")
	c.restore(current, c.restoreCommands())
	c.expectHost(current, "before-restore before-upgrade")
	c.asAdmin("dona store check; dona store release")
	c.expectResponses(requests, "200:1")

	// Only the backup survives, as in a new cluster.
	const bundle = "kubectl -n dodona get configmap dodona-bundle -o jsonpath={.data}"
	oldBundle := c.run(bundle)
	c.follow("helm uninstall")
	c.run("kubectl delete namespace dodona --timeout 5m")
	c.addVolume("new")
	c.run("kubectl create namespace dodona")
	c.run("kubectl create -f backup/keys.yaml")
	c.create("namespaces/dodona/persistentvolumeclaims", `metadata: {name: data-dodona-host-0}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}`)
	c.awaitOutput("kubectl -n dodona get serviceaccount default -o name", "serviceaccount/default")
	commands := c.restoreCommands()
	c.restore(current, commands[2:len(commands)-2])
	c.follow("kubectl create namespace", "kubectl create namespace shop", "")
	c.expectHost(current, "before-restore before-upgrade")
	if c.run(bundle) != oldBundle {
		t.Error("the restored cluster has another CA")
	}
}

// useRelease puts a release's chart, image and CLI where the guide expects them, and returns its version.
func (c *cluster) useRelease(dir string) string {
	image := c.artifact(dir, "dodona_*_image.tar")
	version := strings.Split(filepath.Base(image), "_")[1]
	tag := ":" + strings.ReplaceAll(version, "+", "_")
	c.run("ctr -n k8s.io images import " + image)
	c.run("ctr -n k8s.io images tag --force localhost/dodona" + tag + " " + guideImage + tag)
	c.run("ln -sfn " + dir + " dist")
	c.run("tar -xf " + c.artifact(dir, "*_linux_*.tar.gz") + " -C " + programs + " --strip-components 2 --wildcards */bin/dona")
	return version
}

// asAdmin runs a script after the guide's login, and returns its output.
func (c *cluster) asAdmin(script string) string {
	c.Helper()
	c.run(hostReady)
	login := c.guideBlock("sh", "kubectl -n dodona port-forward")
	out, err := c.command("timeout", "3m", "sh", "-ec", "trap 'kill $!' EXIT\n"+login+script).CombinedOutput()
	if err != nil {
		c.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func (c *cluster) backUp(flag string) {
	c.Helper()
	c.check(os.RemoveAll(c.Path("backup")))
	c.asAdmin("dona flag set notes " + flag + " --percent 10 --variant v1\n" + c.guideBlock("sh", "mkdir -m 700 backup"))
}

func (c *cluster) restoreCommands() []string {
	return strings.Split(strings.TrimSpace(c.guideBlock("sh", "kubectl -n dodona scale statefulset")), "\n")
}

func (c *cluster) restore(version string, commands []string) {
	c.Helper()
	pod := c.guide("apiVersion: v1\nkind: Pod\nmetadata")
	c.write("restore.yaml", strings.Replace(pod, "VERSION", strings.ReplaceAll(version, "+", "_"), 1))
	out, err := c.command("sh", "-ec", strings.Join(commands, "\n")).CombinedOutput()
	c.Logf("%s", out)
	c.check(err)
}

// expectHost checks the host's version, and the flags in alphabetical order.
func (c *cluster) expectHost(version, flags string) {
	c.Helper()
	out := c.asAdmin("dona store info; dona flag list notes")
	var names []string
	for _, row := range regexp.MustCompile(`(?m)^(\S+) +on `).FindAllStringSubmatch(out, -1) {
		names = append(names, row[1])
	}
	if strings.Join(names, " ") != flags || !strings.Contains(out, version) {
		c.Fatalf("want version %s with the flags %s, got:\n%s", version, flags, out)
	}
}
