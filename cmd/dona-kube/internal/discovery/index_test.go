package discovery

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/publish"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	sliceYAML = `metadata: {name: first, namespace: shop, labels: {dodona/service: web}}
ports: [{name: http, port: 80}]
endpoints: [{addresses: [192.0.2.1], nodeName: n1, conditions: {ready: true}, targetRef: {kind: Pod, name: p, uid: u1}}]`
	podYAML  = "metadata: {name: p, namespace: shop, uid: u1, labels: {variant: v1}}"
	nodeYAML = "metadata: {name: n1, labels: {topology.kubernetes.io/region: eu}}"
)

func parse[T any](text string, edits []string) *T {
	object := new(T)
	if err := yaml.UnmarshalStrict([]byte(strings.NewReplacer(edits...).Replace(text)), object); err != nil {
		panic(err)
	}
	return object
}

type event func(*Index)

func putSlice(edits ...string) event {
	return func(x *Index) { x.sliceChanged(nil, parse[discoveryv1.EndpointSlice](sliceYAML, edits)) }
}

func deleteSlice(x *Index) { x.sliceChanged(parse[discoveryv1.EndpointSlice](sliceYAML, nil), nil) }

func meta(text string, edits ...string) *metav1.PartialObjectMetadata {
	return parse[metav1.PartialObjectMetadata](text, edits)
}

func editPod(edits ...string) event {
	return func(x *Index) { x.podChanged(meta(podYAML), meta(podYAML, edits...)) }
}

func gated(p GatedPod) event {
	p.Variant = "hash"
	return func(x *Index) { x.SetGated("shop", map[string]GatedPod{"u1": p}) }
}

func TestEndpoints(t *testing.T) {
	const serving = "web 192.0.2.1:80 v1 eu"
	plain, twoPorts := putSlice(), putSlice("80}", "80}, {name: admin, port: 81}")
	ipv6 := putSlice("first", "second", "192.0.2.1", `"2001:db8::1"`)
	for name, c := range map[string]struct {
		events        []event
		want, problem string
	}{
		"ready":               {[]event{plain}, serving, ""},
		"gated":               {[]event{putSlice("true", "false"), gated(GatedPod{Healthy: true})}, "web 192.0.2.1:80 hash eu", ""},
		"gated and hidden":    {[]event{putSlice("true", "false"), gated(GatedPod{Healthy: true, Hidden: true})}, "", ""},
		"hidden again":        {[]event{putSlice("true", "false"), gated(GatedPod{Healthy: true}), gated(GatedPod{Healthy: true, Hidden: true})}, "web 192.0.2.1:80 hash eu", ""},
		"gated and leaving":   {[]event{putSlice("true", "false"), gated(GatedPod{Healthy: true}), gated(GatedPod{Leaving: true})}, "web 192.0.2.1:80 hash eu draining stopped", ""},
		"crash loop":          {[]event{putSlice("true", "false"), gated(GatedPod{CrashLoop: true})}, "web 192.0.2.1:80 hash eu failed", ""},
		"orphaned":            {[]event{editPod("variant: v1", ""), gated(GatedPod{}), plain, func(x *Index) { x.SetGated("shop", map[string]GatedPod{}) }}, "web 192.0.2.1:80 hash eu", ""},
		"deleted canary":      {[]event{editPod("variant: v1", ""), putSlice("true", "false"), gated(GatedPod{Healthy: true}), func(x *Index) { x.SetGated("shop", map[string]GatedPod{}) }}, "web 192.0.2.1:80 hash eu draining stopped", ""},
		"gates not loaded":    {[]event{plain, func(x *Index) { x.SetGated("shop", nil) }, editPod("variant: v1", "")}, serving, ""},
		"no conditions":       {[]event{putSlice("ready: true", "")}, serving, ""},
		"starting":            {[]event{putSlice("true", "false")}, "", ""},
		"published not ready": {[]event{putSlice("true", "true, serving: false")}, "", ""},
		"unready":             {[]event{plain, putSlice("true", "false")}, serving + " failed", ""},
		"terminating":         {[]event{plain, putSlice("true", "false, serving: false, terminating: true")}, serving + " draining stopped", ""},
		"still serving":       {[]event{plain, putSlice("true", "false, serving: true, terminating: true")}, serving + " draining", ""},
		"deleted":             {[]event{plain, deleteSlice}, "", ""},
		"moved":               {[]event{plain, putSlice("first", "second"), deleteSlice}, serving, ""},
		"IPv6":                {[]event{ipv6}, "web [2001:db8::1]:80 v1 eu", ""},
		"dual stack":          {[]event{ipv6, plain}, serving, ""},
		"renamed service":     {[]event{plain, putSlice("web", "api")}, "api 192.0.2.1:80 v1 eu", ""},
		"unbound":             {[]event{putSlice("shop", "other")}, "", "not bound"},
		"not a pod":           {[]event{putSlice("Pod", "Node")}, "", "other than pod"},
		"DNS name":            {[]event{putSlice("192.0.2.1", "example.org")}, "", "other than pod"},
		"invalid zone":        {[]event{putSlice("n1", "n1, zone: a b")}, "", "zone"},
		"two ports":           {[]event{twoPorts}, "", "several TCP ports"},
		"port added":          {[]event{plain, twoPorts}, serving, "several TCP ports"},
		"UDP port":            {[]event{putSlice("80}", "80}, {port: 53, protocol: UDP}")}, serving, ""},
		"named port":          {[]event{putSlice("80}", "80}, {name: admin, port: 81}", "web", "web, dodona/port: admin")}, "web 192.0.2.1:81 v1 eu", ""},
		"unknown port":        {[]event{putSlice("web", "web, dodona/port: grpc")}, "", `"grpc"`},
		"two Services":        {[]event{plain, putSlice("first", "second", "80", "81")}, serving, "different ports"},
		"no variant":          {[]event{editPod("variant", "other"), plain}, "", "lacks the label"},
		"late variant":        {[]event{editPod("variant", "other"), plain, editPod()}, serving, ""},
		"pod name reused":     {[]event{plain, editPod("u1", "u2")}, "", "Pod shop/p"},
		"no region":           {[]event{plain, func(x *Index) { x.nodeChanged(meta(nodeYAML), nil) }}, "web 192.0.2.1:80 v1 ", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := NewIndex(Bindings{{"shop", "web"}: true, {"shop", "api"}: true}, "variant")
				x.podChanged(nil, meta(podYAML))
				x.nodeChanged(nil, meta(nodeYAML))
				published := map[publish.Key]*donav1.SyncedEndpoint{}
				for _, apply := range c.events {
					apply(x)
					for _, key := range x.TakeChanges(false) {
						published[key] = x.Endpoint(key, published[key])
					}
				}
				time.Sleep(reportAfter)
				got, problems := describe(published), strings.Join(x.Problems(), "\n")
				if got != c.want || !strings.Contains(problems, c.problem) || c.problem == "" && problems != "" {
					t.Errorf("got %q with problems %q, want %q with %q", got, problems, c.want, c.problem)
				}
			})
		})
	}
}

func describe(published map[publish.Key]*donav1.SyncedEndpoint) (text string) {
	for key, e := range published {
		if e != nil {
			text += fmt.Sprintf("%s %s %s %s", key.Service, e.Address, e.Variant, e.Region)
		}
		if e.GetDraining() {
			text += " draining"
		}
		if e.GetStopped() {
			text += " stopped"
		}
		if e.GetFailed() {
			text += " failed"
		}
	}
	return text
}

func TestOnlyChangedPodsAreReturnedOldestFirst(t *testing.T) {
	x := NewIndex(Bindings{{"shop", "web"}: true}, "variant")
	x.podChanged(nil, meta(podYAML, "u1", "u1, creationTimestamp: 2026-02-01T00:00:00Z"))
	x.podChanged(nil, meta(podYAML, "u1", "u2, creationTimestamp: 2026-01-01T00:00:00Z"))
	putSlice()(x)
	x.TakeChanges(false)
	putSlice("u1}}", "u1}}, {addresses: [192.0.2.2], targetRef: {kind: Pod, uid: u2}}")(x)
	if got := fmt.Sprint(x.TakeChanges(false), x.TakeChanges(true)); got != "[{web u2}] [{web u2} {web u1}]" {
		t.Errorf("changed, then all keys: %s", got)
	}
}
