//go:build linux

package acceptance

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// object has the fields of Kubernetes objects that affect how a container runs.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		Template             struct{ Spec podSpec }
		VolumeClaimTemplates []object

		Endpoints, PodMetricsEndpoints []scrape // of a ServiceMonitor and a PodMonitor
	}
}

type scrape struct {
	Port        string
	HonorLabels bool
	TLSConfig   struct {
		ServerName string
		CA         struct{ ConfigMap struct{ Name, Key string } }
	}
}

type podSpec struct {
	ServiceAccountName           string
	AutomountServiceAccountToken bool
	SecurityContext              struct{ RunAsUser, RunAsGroup, FSGroup int }
	InitContainers, Containers   []container
	Volumes                      []volume
}

type container struct {
	Name, Image, RestartPolicy string
	Command, Args              []string
	Env                        []struct{ Name, Value string }
	Ports                      []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	SecurityContext struct {
		AllowPrivilegeEscalation, ReadOnlyRootFilesystem bool
	}
	StartupProbe, LivenessProbe, ReadinessProbe probe
}

type probe struct {
	HTTPGet struct{ Path, Port, Scheme string }
}

type volume struct {
	Name      string
	EmptyDir  *struct{}
	ConfigMap *struct{ Name string }
	Secret    *struct {
		SecretName  string
		DefaultMode uint32
	}
	Projected           *struct{ Sources []volume }
	ServiceAccountToken *struct{ Audience, Path string }
}

func helmTemplate(t *testing.T) runner {
	return runner{"helm", "template", "dodona", artifact(t, "dodona-*.tgz"), "--namespace", namespace}
}

// render returns the packaged chart's objects by KIND/NAME, with decoded Secrets.
func render(t *testing.T, args ...string) map[string]object {
	objects := map[string]object{}
	documents := yaml.NewDecoder(strings.NewReader(helmTemplate(t).run(t, args...)))
	for {
		var document any
		err := documents.Decode(&document)
		if errors.Is(err, io.EOF) {
			return objects
		}
		check(t, err)
		var o object
		check(t, json.Unmarshal(toJSON(t, document), &o))
		if o.Kind == "Secret" {
			for key, value := range o.Data {
				plain, err := base64.StdEncoding.DecodeString(value)
				check(t, err)
				o.Data[key] = string(plain)
			}
		}
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
}

func toJSON(t *testing.T, v any) []byte {
	data, err := json.Marshal(v)
	check(t, err)
	return data
}

func TestChartAcceptsEmptyValues(t *testing.T) {
	got := render(t, "-f", writeFile(t, "services:\nextraAccounts:\nhost:\n  sans:\nredis:\n  url:\nkeys:\n  bundle:\n"))
	want := render(t)
	for _, name := range []string{"ConfigMap/dodona-host", "ConfigMap/dodona-accounts"} {
		if len(got[name].Data) == 0 || !maps.Equal(got[name].Data, want[name].Data) {
			t.Errorf("%s: got %v, want %v", name, got[name].Data, want[name].Data)
		}
	}
}

func TestChartAcceptsTheManualsValues(t *testing.T) {
	pages, err := filepath.Glob(root + "/docs/*/*.md")
	check(t, err)
	var manual strings.Builder
	for _, page := range pages {
		if !strings.Contains(page, "/reference/") {
			manual.WriteString(readFile(t, page))
		}
	}
	examples := regexp.MustCompile("(?s)```yaml\n((?:services:|proxy:|plugins:\n  initContainers:).*?)```").FindAllStringSubmatch(manual.String(), -1)
	var manifests strings.Builder
	for _, example := range examples {
		manifests.WriteString(helmTemplate(t).run(t, "-f", writeFile(t, example[1])))
	}
	for _, want := range []string{"svc/checkout", "--compress", "--region=$(NODE_REGION)", "topology.kubernetes.io/region']", "registry.example.org/my-check:1"} {
		if !strings.Contains(manifests.String(), want) {
			t.Errorf("the manifests of %d examples lack %s", len(examples), want)
		}
	}
}

func TestChartAcceptsHostSettings(t *testing.T) {
	got := render(t, "--set", "host.config.identity.ttl=5m,host.config.store.redis.cluster=blue,host.config.plugins.probe.mine.env.KEY=value")
	for _, want := range []string{"ttl: 5m", "cluster: blue", "KEY: value"} {
		if config := got["ConfigMap/dodona-host"].Data["dona.yaml"]; !strings.Contains(config, want) {
			t.Errorf("the configuration lacks %q:\n%s", want, config)
		}
	}
}

// The chart must not reject a spelling that the host accepts.
func TestChartAcceptsEverySpelling(t *testing.T) {
	render(t, "-f", writeFile(t, `host:
  config:
    audit: {keep: 2 Weeks, expire_after: "", maxEntries: 0, max_bytes: 0B, summary_interval: 0.5d}
    checks: {interval: 100ms, timeout: 1m}
    controlPlane: {maxMessageBytes: 4194304, keepalive: {time: 0h30m15s, timeout: +.5s}}
    grpc: {max_connections: 1048576}
    http: {allowed_hosts: [a.example, b.example], ops_listen: "[::1]:7603"}
    identity: {renew_grace: 0, host_keys: "Yes", ttl: null}
    log: {level: " DEBUG", json: true}
    memory: {limit: 1.5gi}
    plugins: {analysis: {mine: {deadline: 2 min, servers: [{url: "https://prometheus"}]}, other: null}}
    store: embedded`))
}

func TestChartRejectsInvalidValues(t *testing.T) {
	for values, want := range map[string]string{
		"host.replicas=2":               "requires redis.url",
		"host.replica=2":                "/host/replica",
		"redis.url=redis://a:b@redis":   "must not contain a password",
		"monitoring.enabled=true":       "monitoring.tokenSecret",
		"gateway.enabled=true":          "gateway.config.clients",
		"services.web.serviceAccount=a": "namespace",
		"keys.caSecret=absent":          "cannot read tls.crt",
		"keys.bundle=EC PRIVATE KEY":    "only certificates",
		"services.web.namespace=" + namespace + ",services.web.serviceAccount=dodona-operator": "only one identity",

		"controller.canary.enabled=true,services.a.namespace=a,services.a.join=true": "requires proxy.enabled",

		"redis.url=redis:6379":              "/redis/url",
		"services.Web.namespace=shop":       "Web",
		"host.config.kubernetes.audience=x": "must be dodona",
		"host.config.identity.tll=5m":       "host.config.identity.tll is not a setting",
		"host.config.store.redis.clustr=a":  "host.config.store.redis.clustr is not a setting",
		"host.config.sesion.heartbeat=5s":   "host.config.sesion is not a setting",

		"host.config.identity.ttl=60":                         "identity.ttl must be a duration from 1s to 24h",
		"host.config.identity.ttl=1d1s":                       "identity.ttl must be a duration",
		"host.config.identity.ttl=1M":                         "identity.ttl must be a duration",
		"host.config.identity.ttl=5m!":                        "identity.ttl must be a duration",
		"host.config.identity.ttl.a=5m":                       "identity.ttl must be a single value",
		"host.config.identity=5m":                             "identity must be a mapping",
		"host.config.memory.limit=512":                        "memory.limit must be a size from 64MiB",
		"host.config.audit.maxEntries=99":                     "maxEntries must be an integer of at least 100",
		"host.config.metrics.max_services=1.5":                "max_services must be an integer",
		"host.config.log.level=verbose":                       "log.level must be one of",
		"host.config.log.json=maybe":                          "log.json must be true or false",
		"host.config.http.listen=7602":                        "http.listen must be HOST:PORT",
		"host.config.plugins.probe.mine.requierd=true":        "plugins.probe.mine.requierd is not a setting",
		"host.config.plugins.probe.mine.maxConcurrency=10000": "plugins.probe.mine.maxConcurrency must be an integer",

		"extraAccounts[0].namespace=a,extraAccounts[0].service_account=b,extraAccounts[0].identity=web": "/extraAccounts/0/identity",
	} {
		if out, err := helmTemplate(t).try("--set", values); err == nil || !strings.Contains(out, want) {
			t.Errorf("--set %s: want an error with %q, got %v: %.300s", values, want, err, out)
		}
	}
}

func TestChartMonitors(t *testing.T) {
	if _, ok := render(t)["ServiceMonitor/dodona"]; ok {
		t.Error("the chart requires Prometheus Operator by default")
	}
	got := render(t, "--set=monitoring.enabled=true,monitoring.tokenSecret=token")
	hosts, pods := got["ServiceMonitor/dodona"].Spec.Endpoints, got["PodMonitor/dodona"].Spec.PodMetricsEndpoints
	if len(hosts) != 1 || len(pods) != 1 || !hosts[0].HonorLabels || !pods[0].HonorLabels {
		t.Fatalf("want one endpoint in each monitor, with honorLabels; got %+v and %+v", hosts, pods)
	}
	tls := hosts[0].TLSConfig
	if !strings.Contains(got["ConfigMap/"+tls.CA.ConfigMap.Name].Data[tls.CA.ConfigMap.Key], "BEGIN CERTIFICATE") {
		t.Errorf("%+v is not the trust bundle", tls.CA.ConfigMap)
	}
	if !strings.Contains(got["ConfigMap/dodona-host"].Data["dona.yaml"], "- "+tls.ServerName+"\n") {
		t.Errorf("the hosts' certificates lack the name %s", tls.ServerName)
	}
}

func TestChartCanaryMode(t *testing.T) {
	const (
		bound  = "--set=services.a.namespace=shop,services.b.namespace=shop"
		on     = "--set=controller.canary.enabled=true"
		served = "--api-versions=admissionregistration.k8s.io/v1/MutatingAdmissionPolicy"
		common = "ConfigMap/dodona-stable PodDisruptionBudget/dodona-controller Role/dodona-controller:" + namespace + " RoleBinding/dodona-controller:" + namespace
	)
	off := render(t, bound, served)
	for _, c := range []struct {
		args     []string
		added    string // no hook: kubectl apply would run it
		policies int
	}{
		{[]string{"--set=controller.canary=null"}, "", 0},
		{[]string{on}, common, 0},
		{[]string{on, served, "--set=controller.canary.admissionPolicy=false"}, common, 0},
		{[]string{on, served}, common, 2},
	} {
		var added []string
		policies := 0
		for name, o := range render(t, append(c.args, bound)...) {
			if o.Kind == "MutatingAdmissionPolicy" {
				policies++
			} else if _, ok := off[name]; !ok && o.Kind != "MutatingAdmissionPolicyBinding" {
				added = append(added, name)
			}
		}
		if slices.Sort(added); strings.Join(added, " ") != c.added || policies != c.policies {
			t.Errorf("%v adds %v and %d policies, want %s and %d", c.args, added, policies, c.added, c.policies)
		}
	}
}

// helm template cannot tell a new installation from one that may not be allowed to add policies.
func TestTemplateRemovesPodsOnlyOnRequest(t *testing.T) {
	for value, want := range map[string]bool{"": false, ",controller.canary.removeRolledBack=true": true} {
		objects := render(t, "--api-versions=admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy",
			"--set=services.a.namespace=shop,controller.canary.enabled=true"+value)
		if _, got := objects["ValidatingAdmissionPolicy/dodona-rolled-back."+namespace]; got != want {
			t.Errorf("with %q: has the policy: %t, want %t", value, got, want)
		}
	}
}

func TestChartWarnsWithoutAdmissionPolicy(t *testing.T) {
	install := runner{"helm", "install", "dodona", artifact(t, "dodona-*.tgz"), "--dry-run=client", "--set=services.a.namespace=shop"}
	const warning = "this cluster does not serve MutatingAdmissionPolicy"
	if notes := install.run(t, "--set=controller.canary.enabled=true"); !strings.Contains(notes, warning) || !strings.Contains(notes, `"readinessGates":null`) {
		t.Errorf("the notes lack the warning or the way out:\n%s", notes[max(0, len(notes)-1500):])
	}
	if strings.Contains(install.run(t), warning) {
		t.Error("the notes have a warning although canaries are off")
	}
}

func TestChartBrowser(t *testing.T) {
	containers := render(t, "--set=host.browser.image=example.com/chromium:1")["StatefulSet/dodona-host"].Spec.Template.Spec.Containers
	if len(containers) != 2 || containers[1].Image != "example.com/chromium:1" {
		t.Fatalf("got %+v", containers)
	}
	host, browser := containers[0], containers[1]
	if script := readFile(t, root+"/examples/deploy/helm/dodona/browser.sh"); browser.Command[2] != script {
		t.Errorf("the browser runs %q", browser.Command)
	}
	shared := ""
	for _, mount := range browser.VolumeMounts {
		for _, other := range host.VolumeMounts {
			if mount.Name == other.Name {
				shared += other.MountPath
			}
		}
	}
	if shared != "/run/dona-browser" {
		t.Errorf("the browser shares %q with the host", shared)
	}
}
