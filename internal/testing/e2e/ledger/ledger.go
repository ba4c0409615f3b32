// Package ledger replays the audit log of the service "web" and checks that the
// store's records match it, so that no action lacks an entry and no entry lacks an
// action. System tests call it after stopping their hosts.
package ledger

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Ledger is the state of the service according to its audit log.
type Ledger struct {
	FlagHistory map[string][]string // the variants that each flag was set to, in order
	Endpoints   map[string]string   // variant by endpoint ID
	Rollouts    map[string]*Rollout
	Newest      string // ID of the newest rollout
	Deployments map[string]*Deployment
	Decisions   map[string]int // count by rule ID

	flags       map[string]string // "variant percent"
	quarantined map[string]bool
	releases    map[string]string // variant by release ID
	soleVariant string            // has all traffic after a deployment; empty if a rollout set the weights
	artifacts   int
	ingresses   map[string]bool
	shared      bool
}

// Deployment summarizes the entries of one deployment.
type Deployment struct {
	State string
	Ends  int // final entries
}

// Rollout summarizes the entries of one rollout.
type Rollout struct {
	State   donav1.RolloutStatus_State
	Entries uint64
	Holds   uint64 // hold and resume entries, which a busy machine adds when reports are late
	Ends    int    // final entries

	canary, stable string
	percent        int
}

var rolloutStates = map[string]donav1.RolloutStatus_State{
	"rollout.step": donav1.RolloutStatus_STATE_PROGRESSING, "rollout.resume": donav1.RolloutStatus_STATE_PROGRESSING,
	"rollout.pause": donav1.RolloutStatus_STATE_PAUSED, "rollout.hold": donav1.RolloutStatus_STATE_HOLDING, "rollout.promote": donav1.RolloutStatus_STATE_PROMOTED,
	"rollout.rollback": donav1.RolloutStatus_STATE_ROLLED_BACK, "rollout.abort": donav1.RolloutStatus_STATE_ABORTED,
}

var finalKinds = []string{"rollout.promote", "rollout.rollback", "rollout.abort"}

// replay verifies the audit chains of the service and the host, and replays the
// former.
func replay(t *testing.T, tx store.ReadTx) *Ledger {
	t.Helper()
	l := &Ledger{
		flags: map[string]string{}, FlagHistory: map[string][]string{}, Endpoints: map[string]string{},
		Rollouts: map[string]*Rollout{}, quarantined: map[string]bool{}, Decisions: map[string]int{},
		releases: map[string]string{}, Deployments: map[string]*Deployment{}, ingresses: map[string]bool{},
	}
	for _, chain := range []string{"web", audit.HostChain} {
		if _, err := audit.New(trustDomain).Check(tx, chain); err != nil {
			t.Errorf("chain %s: %v", chain, err)
		}
	}
	const page = 1000
	for from := uint64(1); ; from += page {
		lines, err := tx.ReadLog("audit/web", from, page)
		systest.Must(t, err)
		for _, line := range lines {
			var e struct {
				Kind   string
				Detail map[string]string
			}
			systest.Must(t, json.Unmarshal(line.Payload, &e))
			l.addEntry(t, e.Kind, e.Detail)
		}
		if len(lines) < page {
			return l
		}
	}
}

func (l *Ledger) addEntry(t *testing.T, kind string, d map[string]string) {
	t.Helper()
	switch kind {
	case "flag.set":
		l.flags[d["flag"]] = d["rollout_variant"] + " " + d["rollout_percent"]
		l.FlagHistory[d["flag"]] = append(l.FlagHistory[d["flag"]], d["rollout_variant"])
	case "endpoint.register":
		l.Endpoints[d["endpoint_id"]] = d["variant"]
	case "endpoint.gone":
		if l.Endpoints[d["endpoint_id"]] == "" {
			t.Errorf("audit: %s is gone and was not there", d["endpoint_id"])
		}
		delete(l.Endpoints, d["endpoint_id"])
	case "call.decision":
		n, err := strconv.Atoi(d["count"])
		if err != nil {
			t.Errorf("audit: decision count: %v", err)
		}
		l.Decisions[d["rule_id"]] += n
	case "quarantine.lift":
		if !l.quarantined[d["variant"]] {
			t.Errorf("audit: the quarantine of %s was lifted and there was none", d["variant"])
		}
		delete(l.quarantined, d["variant"])
	case "rollout.start":
		if l.Rollouts[d["id"]] != nil {
			t.Errorf("audit: rollout %s started twice", d["id"])
		}
		l.Newest, l.soleVariant = d["id"], ""
		l.Rollouts[d["id"]] = &Rollout{canary: d["canary"], stable: d["stable"], Entries: 1, State: donav1.RolloutStatus_STATE_PENDING}
	case "artifact.register":
		l.artifacts++
	case "release.create":
		l.releases[d["id"]] = d["variant"]
	case "deployment.start", "deployment.end":
		l.addDeployment(t, kind, d)
	case "ingress.set", "ingress.delete":
		l.ingresses[d["host"]+d["path_prefix"]] = kind == "ingress.set"
	case "shared.set", "shared.delete":
		l.shared = kind == "shared.set"
	default:
		if strings.HasPrefix(kind, "rollout.") {
			l.addTransition(t, kind, d)
		}
	}
}

func (l *Ledger) addDeployment(t *testing.T, kind string, d map[string]string) {
	t.Helper()
	have := l.Deployments[d["id"]]
	if kind == "deployment.start" {
		if have != nil || l.releases[d["release_id"]] == "" {
			t.Errorf("audit: deployment %s of %s: known is %+v", d["id"], d["release_id"], have)
		}
		l.Deployments[d["id"]] = &Deployment{State: d["state"]}
		return
	}
	if have == nil || have.Ends > 0 {
		t.Errorf("audit: deployment %s ends, known is %+v", d["id"], have)
		return
	}
	have.State = d["state"]
	have.Ends++
	// A deployment that replaces another variant sets the weights through a rollout.
	if d["state"] == "SUCCEEDED" && d["strategy"] != "CANARY" && !strings.HasSuffix(d["reason"], " is at 0") {
		l.soleVariant = l.releases[d["release_id"]]
	}
}

func (l *Ledger) addTransition(t *testing.T, kind string, d map[string]string) {
	t.Helper()
	r := l.Rollouts[d["id"]]
	state, known := rolloutStates[kind]
	switch {
	case r == nil || d["id"] != l.Newest:
		t.Errorf("audit: %s of rollout %s, the newest is %s", kind, d["id"], l.Newest)
		return
	case !known:
		t.Errorf("audit: unexpected entry %s", kind)
	case r.Ends > 0:
		t.Errorf("audit: %s of rollout %s after its end", kind, d["id"])
	case d["from_percent"] != strconv.Itoa(r.percent):
		t.Errorf("audit: %s of rollout %s from %s %%, it was at %d", kind, d["id"], d["from_percent"], r.percent)
	}
	r.Entries++
	if kind == "rollout.hold" || kind == "rollout.resume" {
		r.Holds++
	}
	r.State = state
	r.percent, _ = strconv.Atoi(d["percent"])
	if slices.Contains(finalKinds, kind) {
		r.Ends++
	}
	if kind == "rollout.rollback" {
		l.quarantined[r.canary] = true
	}
}

// compare fails the test if the records differ from the ledger.
func (l *Ledger) compare(t *testing.T, tx store.ReadTx) {
	t.Helper()
	members := func(index string) []string {
		entries, err := tx.Scan(index, 0, store.MaxScore, 0)
		systest.Must(t, err)
		var names []string
		for _, e := range entries {
			names = append(names, e.Member)
		}
		slices.Sort(names)
		return names
	}
	load := func(key string, m proto.Message) {
		_, err := store.Load(tx, key, m)
		systest.Must(t, err)
	}

	flags := map[string]string{}
	for _, name := range members("svc/web/flag") {
		var f statev1.FlagState
		load("svc/web/flag/"+name, &f)
		flags[name] = f.Rule.GetRolloutVariant() + " " + strconv.Itoa(int(f.Rule.GetRolloutPercent()))
	}
	if !maps.Equal(flags, l.flags) {
		t.Errorf("flags: the records have %v, the audit log %v", flags, l.flags)
	}
	endpoints := map[string]string{}
	for _, id := range members("svc/web/ep") {
		var e statev1.EndpointState
		load("svc/web/ep/"+id, &e)
		endpoints[id] = e.GetEndpoint().GetVariant()
	}
	if !maps.Equal(endpoints, l.Endpoints) {
		t.Errorf("endpoints: the records have %v, the audit log %v", endpoints, l.Endpoints)
	}
	var head statev1.ServiceHead
	load("svc/web/head", &head)
	if int(head.Flags) != len(flags) || int(head.Endpoints) != len(endpoints) {
		t.Errorf("the head counts %d flags and %d endpoints, the records %d and %d", head.Flags, head.Endpoints, len(flags), len(endpoints))
	}

	var q statev1.Quarantine
	load("svc/web/quarantine", &q)
	quarantined := map[string]bool{}
	for _, v := range q.Variants {
		quarantined[v.Variant] = true
	}
	if !maps.Equal(quarantined, l.quarantined) {
		t.Errorf("quarantine: the record has %v, the audit log %v", quarantined, l.quarantined)
	}
	l.compareRollout(t, tx, members("rollout/live"))
	l.compareDelivery(t, tx, members)
}

func (l *Ledger) compareDelivery(t *testing.T, tx store.ReadTx, members func(string) []string) {
	t.Helper()
	var totals statev1.Delivery
	_, err := store.Load(tx, "svc/web/delivery", &totals)
	systest.Must(t, err)
	if a, r := len(members("svc/web/artifact")), len(members("svc/web/release")); a != l.artifacts || r != len(l.releases) || int(totals.Artifacts) != a || int(totals.Releases) != r {
		t.Errorf("%d artifacts and %d releases are there, counted as %v; the audit log has %d and %d", a, r, &totals, l.artifacts, len(l.releases))
	}
	live := ""
	for _, id := range members("svc/web/deployment") {
		var d statev1.DeploymentState
		_, err := store.Load(tx, "svc/web/deployment/"+id, &d)
		systest.Must(t, err)
		state := strings.TrimPrefix(d.State.String(), "STATE_")
		audited := l.Deployments[id]
		if state == "RUNNING" && audited != nil && audited.State == "WAITING" {
			state = "WAITING" // the start of its rollout records that it is running
			// A switch is one promotion, after which the deployment waits for its first requests.
			switched := d.Spec.GetStrategy() != donav1.StartDeploymentRequest_STRATEGY_CANARY
			if r := l.Rollouts[d.RolloutId]; r == nil || (r.Ends > 0) != switched {
				t.Errorf("deployment %s follows the rollout %s, the audit log has %+v", id, d.RolloutId, r)
			}
		}
		if audited == nil || audited.State != state {
			t.Errorf("deployment %s is %s, the audit log has %+v", id, state, audited)
			continue
		}
		if audited.Ends == 0 {
			live = id
		}
	}
	if totals.LiveDeployment != live || slices.Equal(members("deployment/live"), []string{"web"}) != (live != "") {
		t.Errorf("the live deployment is %q, recorded as %q, indexed are %v", live, totals.LiveDeployment, members("deployment/live"))
	}
	rules := 0
	for _, there := range l.ingresses {
		if there {
			rules++
		}
	}
	if n := len(members("svc/web/ingress")); n != rules {
		t.Errorf("%d ingress rules are there, the audit log has %d", n, rules)
	}
	if rec, err := tx.Get("shared/web"); err != nil || rec.Exists() != l.shared {
		t.Errorf("shared is %v, the audit log has %v, %v", rec.Exists(), l.shared, err)
	}
}

func (l *Ledger) compareRollout(t *testing.T, tx store.ReadTx, live []string) {
	t.Helper()
	var r statev1.Rollout
	_, err := store.Load(tx, "svc/web/rollout", &r)
	systest.Must(t, err)
	var w statev1.Weights
	_, err = store.Load(tx, "svc/web/weights", &w)
	systest.Must(t, err)
	want := l.Rollouts[l.Newest]
	if l.soleVariant != "" {
		if len(w.Weights) == 0 || w.Weights[0].Variant != l.soleVariant || w.Weights[0].Weight != 100 || w.RolloutId != "" || len(live) > 0 {
			t.Errorf("the audit chain gives all traffic to %s: the weights are %v, live are %v", l.soleVariant, &w, live)
		}
		return
	}
	if want == nil {
		// A deployment keeps the traffic where it is before its rollout begins.
		kept := len(l.Deployments) > 0 && len(w.Weights) == 2 && w.Weights[0].Weight == 0 && w.Weights[1].Weight == 100
		unexplained := len(w.Weights) > 0 && !kept && !w.Implicit
		if r.Id != "" || unexplained || len(live) > 0 {
			t.Errorf("the audit log has no rollout: the record has %v, the weights %v, live are %v", &r, &w, live)
		}
		return
	}
	if r.Id != l.Newest || r.State != want.State || r.Transitions != want.Entries {
		t.Errorf("rollout: the record has %s %s after %d transitions, the audit log %s %s after %d",
			r.Id, r.State, r.Transitions, l.Newest, want.State, want.Entries)
	}
	if len(w.Weights) != 2 || w.RolloutId != l.Newest ||
		w.Weights[0].Variant != want.canary || int(w.Weights[0].Weight) != want.percent ||
		w.Weights[1].Variant != want.stable || int(w.Weights[1].Weight) != 100-want.percent {
		t.Errorf("weights: the record has %v, the audit log %s %d %%", &w, want.canary, want.percent)
	}
	if (want.Ends == 0) != slices.Equal(live, []string{"web"}) {
		t.Errorf("rollout %s is %s, live are %v", l.Newest, want.State, live)
	}
}
