//go:build linux

package acceptance

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const namespace = "system"

// node stands in for the kubelet: it prepares a pod's volumes and runs its containers
// under runc. All pods share one loopback interface. It applies no seccomp profile or
// resource limits, and always drops all capabilities.
type node struct {
	t       *testing.T
	objects map[string]object
	claims  map[string]string // directories by claim name
	bundle  string            // the unpacked image
	tag     string
	runc    runner
	api     *httptest.Server
}

func newNode(t *testing.T) *node {
	layout := scratch(t)
	n := &node{
		t: t, objects: map[string]object{}, claims: map[string]string{}, bundle: scratch(t),
		tag: strings.ReplaceAll(version(t), "+", "_"), runc: runner{"runc", "--root", scratch(t)},
		api: httptest.NewTLSServer(http.HandlerFunc(reviewToken)),
	}
	t.Cleanup(n.api.Close)
	local.run(t, "tar", "-xf", artifact(t, "*_image.tar"), "-C", layout)
	local.run(t, "umoci", "unpack", "--image", layout+":"+n.tag, n.bundle)
	return n
}

// apply installs or upgrades the chart.
func (n *node) apply(args ...string) { maps.Copy(n.objects, render(n.t, args...)) }

// token returns a service account token that carries its own review.
func (n *node) token(account, audience, pod string) string {
	status := toJSON(n.t, map[string]any{"authenticated": true, "audiences": []string{audience}, "user": map[string]any{
		"username": "system:serviceaccount:" + namespace + ":" + account,
		"extra":    map[string][]string{"authentication.kubernetes.io/pod-name": {pod}, "authentication.kubernetes.io/pod-uid": {pod}},
	}})
	return "eyJhbGciOiJSUzI1NiJ9." + base64.RawURLEncoding.EncodeToString(status) + ".c2ln"
}

// reviewToken is the API server's TokenReview. The tests of cmd/dona-kube use a real one.
func reviewToken(w http.ResponseWriter, r *http.Request) {
	var review struct{ Spec struct{ Token string } }
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	status, _ := base64.RawURLEncoding.DecodeString(strings.Split(review.Spec.Token, ".")[1])
	fmt.Fprintf(w, `{"status": %s}`, status)
}

type pod struct {
	*node
	name    string
	spec    podSpec
	volumes map[string]string
	exec    runner       // runs a command in the main container
	stop    func() error // stops the main container
}

// start runs one pod of a workload, with extra arguments for its main container.
func (n *node) start(workload string, ordinal int, args ...string) *pod {
	o := n.objects[workload]
	p := &pod{node: n, name: fmt.Sprint(o.Metadata.Name, "-", ordinal), spec: o.Spec.Template.Spec, volumes: map[string]string{}}
	for _, v := range p.spec.Volumes {
		switch {
		case v.EmptyDir != nil:
			p.volumes[v.Name] = p.directory(0o777)
		case v.Secret != nil:
			p.volumes[v.Name] = p.project(p.files(v), fs.FileMode(cmp.Or(v.Secret.DefaultMode, 0o644)))
		default:
			p.volumes[v.Name] = p.project(p.files(v), 0o644)
		}
	}
	for _, claim := range o.Spec.VolumeClaimTemplates {
		name := claim.Metadata.Name + "-" + p.name
		n.claims[name] = cmp.Or(n.claims[name], p.directory(0o755))
		// Some storage drivers apply fsGroup at every mount, whatever the change policy.
		local.run(n.t, "sh", "-ec", `chmod -R g+rwX $1; find $1 -type d -exec chmod g+s {} +`, "sh", n.claims[name])
		p.volumes[claim.Metadata.Name] = n.claims[name]
	}
	for _, c := range p.spec.InitContainers {
		if command, _ := p.prepare(c); c.RestartPolicy == "Always" {
			command.start(n.t)
		} else {
			command.run(n.t)
		}
	}
	main := p.spec.Containers[0]
	main.Args = slices.Concat(main.Args, args)
	command, id := p.prepare(main)
	p.exec, p.stop = n.runc.with("exec", id), command.start(n.t)
	return p
}

func (p *pod) directory(mode fs.FileMode) string {
	dir := scratch(p.t)
	check(p.t, os.Chown(dir, 0, p.spec.SecurityContext.FSGroup))
	check(p.t, os.Chmod(dir, mode|fs.ModeSetgid))
	return dir
}

func (p *pod) files(v volume) map[string]string {
	files := map[string]string{}
	switch {
	case v.ConfigMap != nil:
		files = p.objects["ConfigMap/"+v.ConfigMap.Name].Data
	case v.Secret != nil:
		files = p.objects["Secret/"+v.Secret.SecretName].Data
	case v.ServiceAccountToken != nil:
		files[v.ServiceAccountToken.Path] = p.token(p.spec.ServiceAccountName, v.ServiceAccountToken.Audience, p.name)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			maps.Copy(files, p.files(source))
		}
	}
	if len(files) == 0 {
		p.t.Fatalf("%s: volume %s has no source", p.name, toJSON(p.t, v))
	}
	return files
}

// project lays files out as in a Secret volume: owned by root, behind two symlinks.
func (p *pod) project(files map[string]string, mode fs.FileMode) string {
	dir := p.directory(0o777 | fs.ModeSticky)
	check(p.t, os.Mkdir(dir+"/..1", 0o755))
	check(p.t, os.Symlink("..1", dir+"/..data"))
	for name, text := range files {
		check(p.t, os.WriteFile(dir+"/..1/"+name, []byte(text), mode))
		check(p.t, os.Symlink("..data/"+name, dir+"/"+name))
	}
	return dir
}

// prepare writes a container's runtime bundle and returns the command that runs it.
func (p *pod) prepare(c container) (command runner, id string) {
	type fields = map[string]any
	if !strings.HasSuffix(c.Image, ":"+p.tag) {
		p.t.Fatalf("the chart uses the image %s, but the built one has the tag %s", c.Image, p.tag)
	}
	var image struct {
		Process struct {
			Env  []string
			Cwd  string
			User struct{ UID int }
		}
	}
	check(p.t, json.Unmarshal([]byte(readFile(p.t, p.bundle+"/config.json")), &image))
	user := p.spec.SecurityContext
	if user.RunAsUser == 0 || user.RunAsUser != image.Process.User.UID {
		p.t.Fatalf("the chart runs as user %d and the image as %d; want the same non-root user", user.RunAsUser, image.Process.User.UID)
	}
	_, port, _ := net.SplitHostPort(p.api.Listener.Addr().String())
	env := append(image.Process.Env, "KUBERNETES_SERVICE_HOST=127.0.0.1", "KUBERNETES_SERVICE_PORT="+port)
	for _, e := range c.Env {
		env = append(env, e.Name+"="+e.Value)
	}
	mounts := []fields{
		{"destination": "/proc", "type": "proc", "source": "proc"},
		{"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": []string{"mode=755"}},
	}
	bind := func(source, destination string, readOnly bool) {
		options := []string{"bind", map[bool]string{true: "ro", false: "rw"}[readOnly]}
		mounts = append(mounts, fields{"destination": destination, "type": "bind", "source": source, "options": options})
	}
	bind(writeFile(p.t, "127.0.0.1 dodona."+namespace+".svc\n"), "/etc/hosts", true)
	for _, m := range c.VolumeMounts {
		if p.volumes[m.Name] == "" {
			p.t.Fatalf("%s has no volume %s", p.name, m.Name)
		}
		bind(p.volumes[m.Name], m.MountPath, m.ReadOnly)
	}
	if p.spec.AutomountServiceAccountToken {
		ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.api.Certificate().Raw})
		bind(p.project(map[string]string{"ca.crt": string(ca), "token": "api"}, 0o640), "/var/run/secrets/kubernetes.io/serviceaccount", true)
	}
	dir := scratch(p.t)
	local.run(p.t, "cp", "-al", p.bundle+"/rootfs", dir)
	check(p.t, os.WriteFile(dir+"/config.json", toJSON(p.t, fields{
		"ociVersion": "1.0.2",
		"root":       fields{"path": "rootfs", "readonly": c.SecurityContext.ReadOnlyRootFilesystem},
		"mounts":     mounts,
		"linux":      fields{"namespaces": []fields{{"type": "mount"}, {"type": "pid"}, {"type": "ipc"}}},
		"process": fields{
			"args": slices.Concat(c.Command, c.Args), "env": env, "cwd": image.Process.Cwd,
			"user":         fields{"uid": user.RunAsUser, "gid": user.RunAsGroup, "additionalGids": []int{user.FSGroup}},
			"capabilities": fields{}, "noNewPrivileges": !c.SecurityContext.AllowPrivilegeEscalation,
		},
	}), 0o600))
	id = p.name + "-" + c.Name + "-" + filepath.Base(dir)
	return p.runc.with("run", "--bundle", dir, id), id
}

var curl = runner{"curl", "-q", "-fsS", "--max-time", "20", "--proxy", "", "--noproxy", ""}

// awaitProbes waits until the main container passes its probes. Like the kubelet, it
// verifies no certificate.
func (p *pod) awaitProbes() {
	p.t.Helper()
	c, ports := p.spec.Containers[0], map[string]int{}
	for _, port := range c.Ports {
		ports[port.Name] = port.ContainerPort
	}
	for _, probe := range []probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
		get := probe.HTTPGet
		// Neither the address nor the Host header of a pod is 127.0.0.1.
		url := fmt.Sprintf("%s://127.0.0.9:%d%s", cmp.Or(get.Scheme, "HTTP"), ports[get.Port], get.Path)
		curl.await(p.t, "", "--insecure", "-H", "Host: 192.0.2.1", url)
	}
}
