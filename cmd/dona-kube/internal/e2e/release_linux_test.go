package e2e

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

var hostIPs = [2]string{"198.18.0.10", "198.18.0.11"}

// A release is the installed chart, with its first host running and an admin logged in.
type release struct {
	*cluster
	hostPods      [2]*corev1.Pod
	hosts         [2]process
	controllerPod *corev1.Pod
	controller    process
	admin         *svidfile.Source
	conns         [2]*grpc.ClientConn // of the admin
}

// guide returns the YAML example in the guide that starts with key.
func (s *sandbox) guide(key string) string { return s.guideBlock("yaml", key+"[:/]") }

// guideBlock returns the guide's first code block whose start matches a pattern.
func (s *sandbox) guideBlock(language, start string) string {
	text, err := os.ReadFile(repository + "/docs/deploy/kubernetes.md")
	s.check(err)
	example := regexp.MustCompile("(?s)```" + language + "\n(" + start + ".*?)```").FindSubmatch(text)
	if example == nil {
		s.Fatalf("the guide has no example that starts with %s", start)
	}
	return string(example[1])
}

// install uses the guide's values, without canaries. With redis, the release has two hosts.
func install(t testing.TB, redis bool) *release {
	r := &release{cluster: newCluster(newSandbox(t))}
	r.check(os.CopyFS(r.Path("chart"), os.DirFS(repository+"/examples/deploy/helm/dodona")))
	r.write("values.yaml", r.guide("services"))
	flags := "-f values.yaml --set controller.canary.enabled=false,proxy.args={--service=checkout}" +
		" --set host.config.plugins.analysis.webhook.servers[0].url=http://127.0.0.1:8081" // for the guide's smoke test
	if redis {
		r.start("redis", strings.Fields("redis-server --bind 127.0.0.1 --appendonly yes --appendfsync always")...)
		flags += " --set host.replicas=2,redis.url=redis://127.0.0.1:6379"
	}
	r.helm("install", flags)
	r.hostPods[0], r.controllerPod = r.component("host"), r.component("controller")
	r.startHost(0)

	r.write("bundle.pem", r.configMap("dodona", "dodona-bundle")["bundle.pem"])
	r.Env = append(r.Env, "DONA_HOST="+hostIPs[0]+":7600", "DONA_BOOTSTRAP="+hostIPs[0]+":7601")
	r.expectEnrollment(r.token(withoutPod("dodona", "dodona-operator"), "dodona"), "--out admin", "/admin/kubernetes, valid")
	var err error
	r.admin, err = svidfile.Open(r.Path("admin"), svidfile.Options{})
	r.check(err)
	r.Cleanup(func() { _ = r.admin.Close() })
	for i, ip := range hostIPs {
		r.conns[i], err = grpc.NewClient(ip+":7600", grpc.WithTransportCredentials(credentials.NewTLS(identity.ClientTLS(r.admin))))
		r.check(err)
		r.Cleanup(func() { _ = r.conns[i].Close() })
	}
	return r
}

func withoutPod(namespace, account string) *corev1.Pod {
	p := new(corev1.Pod)
	p.Namespace, p.Spec.ServiceAccountName = namespace, account
	return p
}

func (r *release) helm(verb, flags string) {
	r.run("helm " + verb + " dodona ./chart --kubeconfig kubeconfig -n dodona " + flags)
}

func (r *release) component(name string) *corev1.Pod {
	return r.schedule("dodona", "app.kubernetes.io/component="+name)
}

// startHost overrides the listen addresses, because all pods share one network namespace.
func (r *release) startHost(i int, flags ...string) {
	p, ip := r.hostPods[i], hostIPs[i]
	r.hosts[i] = r.startContainer(p, p.Spec.Containers[0], append(flags, "--grpc-listen="+ip+":7600", "--bootstrap-listen="+ip+":7601", "--http-listen="+ip+":7602")...)
}

func (r *release) startController() {
	r.controller = r.startContainer(r.controllerPod, r.controllerPod.Spec.Containers[0])
	r.awaitOK("http://127.0.0.1:7610/readyz")
}

func (r *release) expectEnrollment(token, flags, want string) {
	r.Helper()
	r.write("token", token)
	r.awaitOutput("dona svid issue --ca-file bundle.pem --token-file token "+flags, want)
}

// awaitStatus polls the status of the service checkout at the first host that responds.
func (r *release) awaitStatus(what string, condition func(*donav1.StatusReply) bool) (status *donav1.StatusReply) {
	r.Helper()
	r.await(what, func() (_ bool, err any) {
		for _, conn := range r.conns {
			if status, err = donav1.NewControlPlaneClient(conn).GetStatus(r.Context(), &donav1.GetStatusRequest{Service: "checkout"}); err == nil {
				return condition(status), status
			}
		}
		return false, err
	})
	return status
}

// awaitAlarms waits until the first host has exactly these controller alarms.
func (r *release) awaitAlarms(want ...string) {
	r.Helper()
	r.await("the alarms "+strings.Join(want, ", "), func() (bool, any) {
		host, err := donav1.NewHostAdminClient(r.conns[0]).GetHost(r.Context(), new(donav1.GetHostRequest))
		alarms := slices.DeleteFunc(host.GetAlarms(), func(a string) bool { return !strings.HasPrefix(a, "controller ") })
		return err == nil && slices.EqualFunc(alarms, want, strings.Contains), []any{alarms, err}
	})
}

// operate runs an idempotent dona command as the admin. It waits for a host that is still
// starting, and repeats a write whose outcome is unknown, as the error tells an operator to.
func (r *release) operate(line string) {
	r.Helper()
	r.await("dona "+line, func() (bool, any) {
		out, err := r.command(strings.Fields("dona --identity admin --timeout 90s " + line)...).CombinedOutput()
		if err != nil && !strings.Contains(string(out), "outcome unknown") && !strings.Contains(string(out), "no host at") {
			r.Fatalf("dona %s: %v\n%s", line, err, out)
		}
		return err == nil, string(out)
	})
}

// audit returns the entries of a chain that contain query.
func (r *release) audit(chain, query string) (entries []*donav1.AuditEntry) {
	r.Helper()
	r.await("the audit log", func() (bool, any) {
		reply, err := donav1.NewInsightsClient(r.conns[0]).ListAuditEntries(r.Context(), &donav1.ListAuditEntriesRequest{Service: chain, Query: query})
		entries = reply.GetEntries()
		return err == nil, err
	})
	return entries
}
