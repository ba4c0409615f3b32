//go:build compat

package compat

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Endpoints of the service, as VARIANT-REGION. Residency excludes the last one.
const stable, canary, excluded = "v1-eu", "v2-eu", "v1-us"

const startRollout = "rollout start checkout --canary v2 --stable v1 "

// configureService sets a residency rule, the strategy plugin and a flag that
// sends Swiss users to the canary. It also writes analysis.json, a query that
// the analysis plugin answers with 0.25.
func (d *deployment) configureService() {
	d.t.Helper()
	d.enroll("--service checkout", "checkout")
	d.retry(`policy set checkout --region eu --rule-id gdpr --strategy local-first --strategy-config {"region":"eu"}`)
	d.dona("flag set checkout new-ui --match", "country in CH -> v2")
	samples := filepath.Join(d.t.TempDir(), "latency.csv") // a plugin cannot read pool.secrets_dir
	must(d.t, os.WriteFile(samples, fmt.Appendf(nil, "%d,v2,0.25\n", time.Now().Add(time.Hour).Unix()), 0o600))
	d.Write("analysis.json", fmt.Sprintf(`[{"name": "p99", "provider": "latency-quantile", "max_value": 1,
		"config": {"source": %q, "quantile": 0.99, "min_samples": 1}}]`, samples))
}

func (d *deployment) status() *donav1.StatusReply {
	d.t.Helper()
	return query(d, &donav1.StatusReply{}, "status checkout")
}

// awaitEndpoints waits until the service exists and has n eligible endpoints.
func (d *deployment) awaitEndpoints(service string, n int) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		out, err := d.Run(d.cli.program("dona"), "--json", "status", service)
		if err != nil {
			return err
		}
		var status donav1.StatusReply
		must(d.t, protojson.Unmarshal(out, &status))
		eligible := slices.DeleteFunc(status.GetConfig().GetEndpoints(), func(e *donav1.Endpoint) bool { return e.GetLbWeight() == 0 })
		if len(eligible) < n {
			return fmt.Errorf("want %d eligible endpoints, got %s", n, out)
		}
		return nil
	})
}

// awaitNoEndpoint waits until the endpoints of a service in saved data have expired.
func (d *deployment) awaitNoEndpoint(service string) {
	d.t.Helper()
	systest.UntilWithin(d.t, patience, "the saved endpoints of "+service+" to expire", func() bool {
		return len(query(d, &donav1.StatusReply{}, "status "+service).GetConfig().GetEndpoints()) == 0
	})
}

// app is a running testdata/app.
type app struct {
	*systest.Process
	d       *deployment
	address string
	failing string // variant whose calls are reported as errors
}

// decisions is the app's response.
type decisions struct {
	Version         uint64
	Stale, FromDisk bool
	Endpoints       []string // by unit
	Swiss           string   // endpoint of a request that matches the flag
	Errors          []string
}

// startApp starts an app with a cache directory and waits until it has
// registered the endpoints and loaded a snapshot.
func (d *deployment) startApp(v version, cache string, endpoints ...string) *app {
	d.t.Helper()
	a := &app{d: d, address: d.Address()}
	a.Process = d.start(v.program("app"), append([]string{
		"-host", d.address, "-listen", a.address, "-identity", d.Path("checkout"), "-cache", d.Path(cache), "-region", outside,
	}, endpoints...)...)
	systest.Within(d.t, patience, func() error {
		_, err := get(http.DefaultClient, "http://"+a.address)
		return err
	})
	return a
}

// route makes one round of decisions. It fails if the SDK has ever logged an
// error, as it does when it rejects a snapshot.
func (a *app) route() (got decisions) {
	t := a.d.t
	t.Helper()
	body, err := get(http.DefaultClient, "http://"+a.address+"?failing="+a.failing)
	must(t, err)
	must(t, json.Unmarshal(body, &got))
	if strings.Contains(a.Output(), "level=ERROR") {
		t.Fatal("the SDK logged an error")
	}
	return got
}

// awaitSplit waits until the app uses the host's newest snapshot and routes the
// given percentage of units to the canary, and all others to stable.
func (a *app) awaitSplit(percent float64) (got decisions) {
	a.d.t.Helper()
	systest.Within(a.d.t, patience, func() error {
		got = a.route()
		if newest := a.d.status().GetConfig().GetVersion(); got.Stale || got.Version != newest {
			return fmt.Errorf("the SDK has version %d (stale: %t), the host %d", got.Version, got.Stale, newest)
		}
		if len(got.Errors) > 0 {
			return fmt.Errorf("%d picks failed: %s", len(got.Errors), got.Errors[0])
		}
		counts := map[string]float64{}
		for _, id := range got.Endpoints {
			counts[id]++
		}
		n, p := float64(len(got.Endpoints)), percent/100
		tolerance := 5 * math.Sqrt(n*p*(1-p)) // standard deviations; exact at 0% and 100%
		if counts[stable]+counts[canary] != n || math.Abs(counts[canary]-n*p) > tolerance || p > 0 && counts[canary] == 0 {
			return fmt.Errorf("units by endpoint: %v, want %g%% on %s and the rest on %s", counts, percent, canary, stable)
		}
		return nil
	})
	return got
}

// awaitRollout sends traffic until the rollout is in the given state.
func (a *app) awaitRollout(want donav1.RolloutStatus_State) {
	a.d.t.Helper()
	systest.Within(a.d.t, patience, func() error {
		a.route()
		if rollout := a.d.status().GetRollout(); rollout.GetState() != want {
			return fmt.Errorf("rollout is %v, want %v", rollout, want)
		}
		return nil
	})
}

// awaitPlugins waits for a plan from the strategy plugin and a new measurement
// from the analysis plugin.
func (a *app) awaitPlugins() {
	a.d.t.Helper()
	since := time.Now().Unix()
	systest.Within(a.d.t, patience, func() error {
		a.route()
		status := a.d.status()
		// Only the plugin gives an endpoint outside its region the weight 0.
		plan := status.GetConfig().GetPlan()
		if weight, ok := plan.GetWeights()[excluded]; plan.GetStrategy() != "local-first" || !ok || weight != 0 {
			return fmt.Errorf("plan is %v (%s), want one from local-first", plan, status.GetPlanNote())
		}
		for _, result := range status.GetRollout().GetAnalysis() {
			if result.GetName() == "p99" && result.GetValue() == 0.25 && result.GetCheckedUnix() >= since {
				return nil
			}
		}
		return fmt.Errorf("no new measurement in %v", status.GetRollout())
	})
}
