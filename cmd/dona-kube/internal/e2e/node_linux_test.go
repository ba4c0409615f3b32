package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/net/dns/dnsmessage"
	corev1 "k8s.io/api/core/v1"
)

const (
	nodeIP   = "198.18.0.1"
	cniDir   = "/usr/lib/cni"
	appImage = "registry.example.org/checkout"
)

// startNode returns a cluster with a real kubelet, containerd and kube-proxy. The node
// has no route to anything outside its network namespace, so it cannot pull an image.
func startNode(t *testing.T) *cluster {
	if *dist == "" {
		t.Skip("run by make test-kubelet")
	}
	s := newSandbox(t)
	s.Env = append(s.Env, "TMPDIR="+os.TempDir(), "KUBECONFIG="+s.Path("kubeconfig"))
	for _, line := range []string{
		"link set lo up", "link add node type veth peer name peer", "link set peer up", "link set node up",
		"address add " + nodeIP + "/24 dev node", "route add 198.51.100.0/24 dev node",
	} {
		s.run("ip " + line)
	}
	c := startControlPlane(s, "--kubelet-preferred-address-types InternalIP --advertise-address "+nodeIP,
		"--controllers * --root-ca-file api.crt --service-account-private-key-file sa.key --flex-volume-plugin-dir flex")
	c.start("kube-scheduler", strings.Fields("kube-scheduler --kubeconfig kubeconfig --secure-port 0 --leader-elect=false")...)
	c.startContainerd()
	c.serveDNS()

	c.write("kubelet.yaml", `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
volumePluginDir: /var/lib/kubelet/flex
resolvConf: ""
clusterDomain: cluster.local
clusterDNS: [`+nodeIP+`]`)
	c.start("kubelet", strings.Fields("kubelet --config kubelet.yaml --kubeconfig kubeconfig --hostname-override node --node-ip "+nodeIP)...)
	c.write("kube-proxy.yaml", `apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: kubeconfig}
hostnameOverride: node
mode: nftables
nftables: {masqueradeAll: true}
oomScoreAdj: 0
conntrack: {maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}`)
	c.awaitOutput("kubectl get node node", " Ready ")
	c.start("kube-proxy", "kube-proxy", "--config", "kube-proxy.yaml")
	c.awaitOK("https://" + apiServiceIP + "/readyz")

	c.addVolume("first")
	c.Cleanup(func() {
		if c.Failed() {
			out, _ := c.command("sh", "-c", "kubectl get pods,events -A; tail -n 25 /var/log/pods/dodona_*/*/*.log").CombinedOutput()
			c.Logf("%s", out)
		}
	})
	return c
}

func (c *cluster) addVolume(name string) {
	c.check(os.Mkdir("/var/lib/volume-"+name, 0o755))
	c.create("persistentvolumes", `metadata: {name: `+name+`}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/lib/volume-`+name+`}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}`)
}

func (c *cluster) startContainerd() {
	c.write("cni/node.conflist", `{"cniVersion": "0.4.0", "name": "node", "plugins": [{"type": "bridge", "isDefaultGateway": true,
		"hairpinMode": true, "ipam": {"type": "host-local", "subnet": "198.18.1.0/24"}}]}`)
	c.write("containerd.toml", fmt.Sprintf(`version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "%s:pause"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = %q, conf_dir = %q}`, appImage, cniDir, c.Path("cni")))
	c.start("containerd", "containerd", "--config", "containerd.toml")
	c.awaitOutput("ctr version", "Server:")
	for _, version := range []string{"pause", "1", "2", "500", "404", "hang"} {
		c.importImage(appImage+":"+version, programs+"/app", version, "app")
	}
}

func (c *cluster) artifact(dir, pattern string) string {
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) != 1 {
		c.Fatalf("want one %s in %s, got %v (%v)", pattern, dir, names, err)
	}
	return names[0]
}

// importImage imports an image, in the format of docker save, that has one program at the given
// paths. The first is its entry point.
func (c *cluster) importImage(name, file, version string, paths ...string) {
	archive := func(files fstest.MapFS) []byte {
		var data bytes.Buffer
		w := tar.NewWriter(&data)
		c.check(w.AddFS(files))
		c.check(w.Close())
		return data.Bytes()
	}
	program, err := os.ReadFile(file)
	c.check(err)
	files := fstest.MapFS{}
	for _, path := range paths {
		files[path] = &fstest.MapFile{Data: program, Mode: 0o755}
	}
	layer := archive(files)
	c.write("app.tar", string(archive(fstest.MapFS{
		"layer.tar": {Data: layer},
		"config.json": {Data: fmt.Appendf(nil, `{"os": "linux", "architecture": %q, "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]},
			"config": {"User": "65532", "Entrypoint": ["/%s"], "Env": ["PATH=/bin", "VERSION=%s"]}}`, runtime.GOARCH, sha256.Sum256(layer), paths[0], version)},
		"manifest.json": {Data: fmt.Appendf(nil, `[{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": [%q]}]`, name)},
	})))
	c.run("ctr -n k8s.io images import app.tar")
}

// serveDNS stands in for CoreDNS. It resolves only SERVICE.NAMESPACE.svc.cluster.local.
func (c *cluster) serveDNS() {
	conn, err := net.ListenPacket("udp", nodeIP+":53")
	c.check(err)
	c.Cleanup(func() { _ = conn.Close() })
	go func() {
		for buffer := make([]byte, 1500); ; {
			n, client, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buffer[:n]) != nil || len(m.Questions) != 1 {
				continue
			}
			m.Response, m.Authoritative, m.Additionals = true, true, nil
			q := m.Questions[0]
			if ip := c.resolve(q.Name.String()); !ip.IsValid() {
				m.RCode = dnsmessage.RCodeNameError
			} else if q.Type == dnsmessage.TypeA {
				m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: ip.As4()}}}
			}
			if reply, err := m.Pack(); err == nil {
				_, _ = conn.WriteTo(reply, client) // the client retries
			}
		}
	}()
}

// resolve returns a Service's address, or the zero value.
func (c *cluster) resolve(name string) (ip netip.Addr) {
	if labels := strings.SplitN(name, ".", 3); len(labels) == 3 && labels[2] == "svc.cluster.local." {
		var service corev1.Service
		text, err := c.request(http.MethodGet, apiURL+"/api/v1/namespaces/"+labels[1]+"/services/"+labels[0], "")
		if err == nil && json.Unmarshal(text, &service) == nil {
			ip, _ = netip.ParseAddr(service.Spec.ClusterIP)
		}
	}
	return ip
}
