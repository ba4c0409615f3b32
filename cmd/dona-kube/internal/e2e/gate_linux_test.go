package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A phase is a state in which the controller is restarted.
type phase struct{ before, meanwhile, after func(app) }

var phases = map[string]phase{
	"down-idle": {
		func(a app) { a.deploy(); a.limitDisruptions() },
		func(a app) {
			a.check(a.evict(a.pod("v1")))
			a.awaitPods("v1 3/4") // the risk without the admission policy
			a.expectProtected("v1")
		},
		func(a app) { a.awaitComplete("v1") },
	},
	"down-new": {
		func(a app) { a.deploy() },
		func(a app) { a.setImage("v2"); a.awaitPods("v1 4/4, v2 0/1") },
		func(a app) { a.awaitCanary("v2"); a.approve(); a.awaitComplete("v2") },
	},
	"down-canary": {
		func(a app) { a.startCanary() },
		func(a app) { a.awaitShare(2000) },
		func(a app) {
			a.scale(8)
			a.awaitPods("v1 8/8, v2 0/2")
			a.awaitService("the new pods", func(s *donav1.StatusReply) bool { return len(s.Config.Endpoints) == 10 })
			if gone := a.audit(a.name, "endpoint.gone"); len(gone) > 0 || len(a.audit(a.name, "rollout.start")) != 1 {
				a.Errorf("the restart removed endpoints or repeated the rollout: %v", gone)
			}
			a.awaitEvents("Skipped Started")
		},
	},
	"down-promoted": {
		func(a app) { a.startCanary() },
		func(a app) {
			a.approve()
			a.awaitService("the promotion", func(s *donav1.StatusReply) bool { return s.Rollout.State == donav1.RolloutStatus_STATE_PROMOTED })
			a.awaitShare(2000)
		},
		func(a app) { a.awaitComplete("v2") },
	},
	"down-updating": {
		func(a app) {
			a.startCanary()
			a.freeze(true)
			a.approve()
			a.awaitPods("v1 3/3, v2 1/2")
			a.awaitShare(2500)
		},
		func(a app) { a.freeze(false) },
		func(a app) { a.awaitComplete("v2") },
	},
	"down-failing": {
		func(a app) { a.startCanary() },
		func(a app) { a.rollBack() },
		func(a app) { a.awaitFailure("requested by the test"); a.awaitPods("v1 4/4, v2 0/1") },
	},
	"down-failed": {
		func(a app) { a.startCanary(); a.rollBack(); a.awaitFailure("requested by the test") },
		func(a app) { a.scale(2) },
		func(a app) {
			a.awaitPods("v1 2/2, v2 0/1")
			a.awaitFailure("requested by the test")
			a.awaitAlarm("was rolled back")
			a.awaitEvents("RolledBack Skipped Started")
		},
	},
}

// TestOneDeployment runs each row in a namespace of its own, on one control plane.
func TestOneDeployment(t *testing.T) {
	if _, err := exec.LookPath("kubectl"); err != nil {
		t.Skip("missing tool: kubectl")
	}
	r := install(t, false)
	r.manager.Kill()
	r.managerFlags = `--controllers disruption,horizontalpodautoscaling --kube-api-qps 500 --kube-api-burst 500
		--horizontal-pod-autoscaler-sync-period 1s --horizontal-pod-autoscaler-downscale-stabilization 1s`
	r.startManager()
	names := slices.Concat(slices.Collect(maps.Keys(rows)), slices.Collect(maps.Keys(phases)))
	r.enableCanaries(names...)
	root := app{release: r, kubelet: r.startFakeKubelet()}
	root.serveMetrics()
	var services []string
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == "unconfigured" || name == "manual" }) {
		services = append(services, "service: "+name+"\nrollout: {auto: true, gate: sequential, no_traffic: true, step: 1s, steps: [10, {percent: 100, approve: true}]}\n")
	}
	r.write("services.yaml", strings.Join(services, "---\n"))
	r.operate("apply -f services.yaml")

	startReplica := func(port int, path string) process {
		p := r.startContainer(r.controllerPod, r.controllerPod.Spec.Containers[0], fmt.Sprint("--listen=:", port))
		r.awaitOK(fmt.Sprint("http://127.0.0.1:", port, path))
		return p
	}
	stage := func(title string, steps map[string]func(app)) { root.stage(t, title, steps) }
	before, meanwhile, after := maps.Clone(rows), map[string]func(app){}, map[string]func(app){}
	for name, p := range phases {
		before[name], meanwhile[name], after[name] = p.before, p.meanwhile, p.after
	}

	active, standby := startReplica(7610, "/readyz"), startReplica(7611, "/readyz")
	stage("running", before)
	r.awaitNoWrites(2)
	terminate(active)
	stage("takeover", map[string]func(app){"update": func(a app) { a.scale(5); a.awaitComplete("v2") }})
	standby.Kill()
	stage("controller down", meanwhile)
	active = startReplica(7610, "/readyz")
	stage("restarted", after)

	r.hosts[0].Kill()
	active.Kill()
	startReplica(7610, "/healthz") // it cannot even enroll
	stage("hosts down", map[string]func(app){
		"down-canary": func(a app) {
			a.check(a.evict(a.pod("v1")))
			a.scale(12)
			a.awaitPods("v1 12/12, v2 0/3")
		},
		"down-failed": func(a app) { a.scale(4); a.awaitPods(`v1 4/4, v2 0/\d`); a.awaitFailure("requested by the test") },
		"down-idle":   func(a app) { a.setImage("v2"); a.awaitEvents("Skipped Started"); a.awaitPods("v1 4/4, v2 0/1") },
		"down-new":    func(a app) { a.setImage("v1"); a.awaitPods("v1 4/4") },
	})
	if text, err := r.request(http.MethodGet, "http://127.0.0.1:7610/metrics", ""); err != nil || !strings.Contains(string(text), "\ndona_kube_canary_ready 1\n") {
		t.Errorf("metrics without a host: %s, %v", text, err)
	}
	r.startHost(0)
	stage("hosts back", map[string]func(app){
		"down-canary": func(a app) { a.awaitCanary("v2"); a.approve(); a.awaitComplete("v2") },
		"down-idle":   func(a app) { a.awaitCanary("v2") },
		"down-new":    func(a app) { a.awaitComplete("v1") },
	})

	r.run("dona-kube ungate --kubeconfig kubeconfig --bind down-failed/down-failed,down-idle/down-idle")
	stage("ungated", map[string]func(app){
		"down-failed": func(a app) { a.awaitComplete("v1"); a.awaitAlarm("") },
		"down-idle":   func(a app) { a.awaitComplete("v2") },
	})
}

// stage runs steps concurrently, each in the namespace of its name.
func (a app) stage(t *testing.T, title string, steps map[string]func(app)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, 10) // more would only slow each other down
	for name, step := range steps {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(title+"/"+name, func(t *testing.T) { step(a.in(t, name)) })
		})
	}
	if running.Wait(); t.Failed() {
		t.FailNow()
	}
}
