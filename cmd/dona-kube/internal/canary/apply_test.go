package canary

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

// named is build with the names and owners that API calls require.
func named(replicaSets string) workload {
	w := build(replicaSets)
	w.Namespace, w.Name, w.UID = "shop", "web", "web"
	w.Spec.Template = w.replicaSets[0].Spec.Template
	for _, r := range w.replicaSets {
		r.Namespace, r.OwnerReferences = "shop", []metav1.OwnerReference{{UID: w.UID, Controller: new(true)}}
		for _, p := range r.pods {
			p.Namespace, p.Name = "shop", string(p.UID)
		}
	}
	return w
}

func recordsOf(w workload) *corev1.ConfigMap {
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: configMapName}, Data: map[string]string{}}
	for _, r := range w.replicaSets {
		if r.record != "" {
			m.Data[r.Name] = r.record
		}
	}
	return m
}

// serveAPI serves the objects of w, and fails writes to the path element broken. It also
// returns a function that lists the other writes.
func serveAPI(t *testing.T, w workload, broken string) (*rest.Config, func() string) {
	var sets appsv1.ReplicaSetList
	for _, r := range w.replicaSets {
		sets.Items = append(sets.Items, *r.ReplicaSet)
	}
	objects := object{"replicasets": sets, "deployments": appsv1.DeploymentList{Items: []appsv1.Deployment{*w.Deployment}}, configMapName: recordsOf(w)}
	var mu sync.Mutex
	var writes strings.Builder
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		out.Header().Set("Content-Type", "application/json")
		switch name := path.Base(r.URL.Path); {
		case r.Method == http.MethodGet:
			_ = json.NewEncoder(out).Encode(objects[name]) // the client reports a failure
		case name == broken:
			out.WriteHeader(http.StatusInternalServerError)
		default:
			body, _ := io.ReadAll(r.Body) // likewise
			mu.Lock()
			defer mu.Unlock()
			writes.WriteString(r.URL.Path + " " + string(body) + "\n")
		}
	}))
	t.Cleanup(server.Close)
	return &rest.Config{Host: server.URL}, func() string {
		mu.Lock()
		defer mu.Unlock()
		return writes.String()
	}
}

func TestApply(t *testing.T) {
	for name, c := range map[string]struct{ cached, live, broken, want, unwanted string }{
		"new ReplicaSet not cached": {"a:stable:oo", "a:stable:oo b:held:c", "", "", configMapName},
		"Deployment not cached":     {"", "a:stable:oo b:rejected:c", "", "", `"b":null`},
		"third version not cached":  {"a:stable:oo b::c", "a:stable:oo b:: c:held:c", "", "", "shop"},
		"new revision not cached":   {"b:held: a:stable:oo", "a:stable:oo x:: b:held:c", "", "", "null"},
		"superseded":                {"a:stable:oo b:held: c::c", "a:stable:oo b:held: c::c", "", `"b":null`, `"a":null`},
		"deleted":                   {"", "a:stable:oo", "", `"gone":null`, `"a":null`},
		"release not saved":         {"a:stable:s b::c", "a:stable:s b::c", configMapName, "pods/a0", "pods/b0"},
		"failure to save is shown":  {"a:stable:oo b::c", "a:stable:oo b::c", configMapName, "RecordFailed", "CanaryStarted"},
	} {
		t.Run(name, func(t *testing.T) {
			live := named(c.live)
			config, writes := serveAPI(t, live, c.broken)
			controller, err := New(config, nil, "variant", discovery.NewIndex(nil, "variant"), slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			var workloads []workload
			var plans []plan
			configMap := recordsOf(live)
			if c.cached == "" {
				configMap.Data["gone"] = recordStable
			} else {
				w := named(c.cached)
				workloads, plans = []workload{w}, []plan{decide(w, answer{}, now)}
			}
			err = controller.apply(t.Context(), configMap, workloads, plans)
			if got := writes(); (err != nil) != (c.broken != "") || !strings.Contains(got, c.want) || strings.Contains(got, c.unwanted) {
				t.Errorf("got the error %v and the writes %q, want %q without %q", err, got, c.want, c.unwanted)
			}
		})
	}
}

func TestUngateReadsTheRecords(t *testing.T) {
	for replicaSets, want := range map[string]string{
		"a:stable:oo b:rejected:c":            "restored the template of a",
		"a:stable: b:stable: c:: d:rejected:": "restored the template of b",
		"a:stable:oo b:held:c":                "web: removed the gate",
	} {
		w := named(replicaSets)
		w.Status.Conditions = nil
		config, writes := serveAPI(t, w, "")
		var out strings.Builder
		if err := Ungate(t.Context(), config, []string{"shop"}, &out); err != nil || !strings.Contains(out.String(), want) || !strings.Contains(writes(), "deployments/web") {
			t.Errorf("%s: got %q and %v, want %q", replicaSets, &out, err, want)
		}
	}
}
