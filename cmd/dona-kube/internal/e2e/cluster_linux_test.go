package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

const (
	apiURL       = "https://127.0.0.1:6443"
	apiServiceIP = "198.51.100.1"
)

// A cluster is a Kubernetes control plane with one node and no kubelet.
type cluster struct {
	*sandbox
	client             *http.Client
	ca                 string
	apiServer, manager process
	lastIP             netip.Addr

	apiFlags, managerFlags string // additions to the command lines
}

func newCluster(s *sandbox) *cluster {
	// Kubernetes rejects loopback pod IPs, so this namespace's lo gets another range.
	s.run("ip link set lo up")
	s.run("ip address replace 198.18.0.1/16 dev lo")
	c := startControlPlane(s, "--bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none", "")
	c.create("nodes", "metadata: {name: node, labels: {topology.kubernetes.io/region: eu, topology.kubernetes.io/zone: eu-a}}")
	for _, namespace := range []string{"shop", "other"} {
		c.create("namespaces", "metadata: {name: "+namespace+"}")
		c.create("namespaces/"+namespace+"/serviceaccounts", "metadata: {name: checkout}")
	}
	return c
}

func startControlPlane(s *sandbox, apiFlags, managerFlags string) *cluster {
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", []net.IP{net.ParseIP(apiServiceIP)}, nil)
	s.check(err)
	signingKey, err := keyutil.MakeEllipticPrivateKeyPEM()
	s.check(err)
	s.write("api.crt", string(chain))
	s.write("api.key", string(key))
	s.write("sa.key", string(signingKey))
	s.write("tokens.csv", "admin,admin,1,system:masters\n")
	s.write("kubeconfig", `current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "`+apiURL+`", certificate-authority: api.crt}}]
users: [{name: test, user: {token: admin}}]`)
	s.Env = append(s.Env, "KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT=6443")

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	c := &cluster{sandbox: s, ca: string(chain), lastIP: netip.MustParseAddr("198.18.1.0"), apiFlags: apiFlags, managerFlags: managerFlags}
	c.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Timeout: patience}
	s.start("etcd", strings.Fields(`etcd --data-dir etcd --unsafe-no-fsync --listen-peer-urls http://127.0.0.1:2380
		--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379`)...)
	c.awaitOK("http://127.0.0.1:2379/health")
	c.startAPIServer()
	c.startManager()
	c.create("namespaces", "metadata: {name: dodona, labels: {pod-security.kubernetes.io/enforce: restricted}}")
	return c
}

func (c *cluster) startAPIServer() {
	policyFlags := c.guideBlock("text", "--feature-gates")
	c.apiServer = c.start("kube-apiserver", strings.Fields(`kube-apiserver --etcd-servers http://127.0.0.1:2379
		--tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC
		--service-account-key-file sa.key --service-account-signing-key-file sa.key
		--service-cluster-ip-range 198.51.100.0/24 --service-account-issuer `+apiURL+" "+policyFlags+c.apiFlags)...)
	c.awaitOK(apiURL + "/readyz")
}

func (c *cluster) startManager() {
	c.manager = c.start("kube-controller-manager", strings.Fields(`kube-controller-manager --kubeconfig kubeconfig
		--secure-port 0 --leader-elect=false --controllers endpointslice,deployment,replicaset,statefulset `+c.managerFlags)...)
}

func (c *cluster) awaitOK(url string) {
	c.Helper()
	c.await(url, func() (bool, any) {
		_, err := c.request(http.MethodGet, url, "")
		return err == nil, err
	})
}

func (c *cluster) request(method, url, body string) ([]byte, error) {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer admin")
	req.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
	return text, err
}

// api calls the API server as an administrator. A relative path is in the core group.
func (c *cluster) api(method, path, body string, reply any) {
	c.Helper()
	if !strings.HasPrefix(path, "/") {
		path = "/api/v1/" + path
	}
	text, err := c.request(method, apiURL+path, body)
	c.check(err)
	if reply != nil {
		c.check(json.Unmarshal(text, reply))
	}
}

func (c *cluster) create(path, yaml string) { c.Helper(); c.api(http.MethodPost, path, yaml, nil) }
func (c *cluster) patch(path, json string)  { c.Helper(); c.api(http.MethodPatch, path, json, nil) }

func podPath(p *corev1.Pod) string { return "namespaces/" + p.Namespace + "/pods/" + p.Name }

// token requests a service account token, bound to the pod unless it has no name.
func (c *cluster) token(p *corev1.Pod, audience string) string {
	spec := "audiences: [" + audience + "]"
	if p.Name != "" {
		spec += ", boundObjectRef: {apiVersion: v1, kind: Pod, name: " + p.Name + "}"
	}
	var reply struct{ Status struct{ Token string } }
	c.api(http.MethodPost, "namespaces/"+p.Namespace+"/serviceaccounts/"+p.Spec.ServiceAccountName+"/token", "spec: {"+spec+"}", &reply)
	return reply.Status.Token
}

// schedule waits for a new pod with a label, and assigns it the node and an IP address.
func (c *cluster) schedule(namespace, label string) *corev1.Pod {
	c.Helper()
	var pending corev1.PodList
	c.await("a pod with "+label, func() (bool, any) {
		c.api(http.MethodGet, "namespaces/"+namespace+"/pods?fieldSelector=spec.nodeName=&labelSelector="+label, "", &pending)
		return len(pending.Items) > 0, nil
	})
	p := &pending.Items[0]
	c.create(podPath(p)+"/binding", "{metadata: {name: "+p.Name+"}, target: {name: node}}")
	c.assignIP(p)
	return p
}

func (c *cluster) assignIP(p *corev1.Pod) {
	c.lastIP = c.lastIP.Next()
	p.Status.PodIP = c.lastIP.String()
}

func (c *cluster) setReady(p *corev1.Pod, ready corev1.ConditionStatus) {
	c.patch(podPath(p)+"/status", fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "conditions": [{"type": "Ready", "status": %q}]}}`, p.Status.PodIP, ready))
}

// startContainer runs a container's command with its volumes at their real paths. The
// containers of a pod share /etc, /run, /tmp and /var, in a private mount namespace.
func (c *cluster) startContainer(p *corev1.Pod, container corev1.Container, overrides ...string) process {
	c.write(p.Name+"/etc/hosts", hostIPs[0]+" dodona.dodona.svc\n"+hostIPs[1]+" dodona.dodona.svc\n")
	c.write(p.Name+"/etc/nsswitch.conf", "hosts: files\n")
	for _, mount := range container.VolumeMounts {
		c.check(os.MkdirAll(c.Path(p.Name+mount.MountPath), 0o755))
		i := slices.IndexFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
		for name, content := range c.volumeFiles(p, p.Spec.Volumes[i]) {
			c.write(p.Name+mount.MountPath+"/"+name, content)
		}
	}
	const enter = `cd "$0"; mkdir -p run/bin tmp var; mount -n --bind "$1" run/bin; shift
		for d in etc run tmp var; do mount -n --no-canonicalize --rbind $d /$d; done
		cd /; exec env PATH=/run/bin HOME=/ "$@"`
	args := []string{"unshare", "--mount", "sh", "-ec", enter, p.Name, programs}
	for _, e := range container.Env {
		if e.ValueFrom != nil && e.ValueFrom.FieldRef != nil {
			e.Value = map[string]string{"metadata.namespace": p.Namespace, "metadata.name": p.Name}[e.ValueFrom.FieldRef.FieldPath]
		}
		args = append(args, e.Name+"="+e.Value)
	}
	args = slices.Concat(args, container.Command, container.Args)
	for _, flag := range overrides {
		name, _, _ := strings.Cut(flag, "=")
		args = append(slices.DeleteFunc(args, func(arg string) bool { return strings.HasPrefix(arg, name+"=") }), flag)
	}
	return c.start(p.Name+"-"+container.Name, args...)
}

func (c *cluster) volumeFiles(p *corev1.Pod, v corev1.Volume) map[string]string {
	files := map[string]string{}
	switch {
	case v.ConfigMap != nil:
		return c.configMap(p.Namespace, v.ConfigMap.Name)
	case v.Secret != nil:
		return c.secret(p.Namespace, v.Secret.SecretName)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			if t := source.ServiceAccountToken; t != nil {
				files[t.Path] = c.token(p, t.Audience)
			} else if source.ConfigMap != nil {
				maps.Copy(files, c.configMap(p.Namespace, source.ConfigMap.Name))
			}
		}
	}
	return files
}

func (c *cluster) configMap(namespace, name string) map[string]string {
	if name == "kube-root-ca.crt" { // its publisher does not run
		return map[string]string{"ca.crt": c.ca}
	}
	var m corev1.ConfigMap
	c.api(http.MethodGet, "namespaces/"+namespace+"/configmaps/"+name, "", &m)
	return m.Data
}

func (c *cluster) secret(namespace, name string) map[string]string {
	var s corev1.Secret
	c.api(http.MethodGet, "namespaces/"+namespace+"/secrets/"+name, "", &s)
	files := map[string]string{}
	for key, value := range s.Data {
		files[key] = string(value)
	}
	return files
}
