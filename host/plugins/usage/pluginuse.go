// Package usage finds the stored configurations of a plugin. The host checks a new
// version against them before it switches, and does not remove a plugin that has any.
package usage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// batchSize is how many services one transaction reads.
const batchSize = 200

// Find returns each distinct configuration of a plugin in policies, rollout templates, live
// rollouts and deployments, checks after a promotion, and the pool.
// An instance's ID describes its first use. The kind
// "command" selects a command of the exec plugins. An unreadable record is an error.
func Find(ctx context.Context, st store.Store, id plugins.ID) ([]plugins.Instance, error) {
	f, err := search(ctx, st, id)
	return f.found, err
}

// Checks returns each check that uses a plugin or command, as a copy of its rollout or template
// in which that check comes first.
func Checks(ctx context.Context, st store.Store, id plugins.ID) (specs []*donav1.StartRolloutRequest, err error) {
	f, err := search(ctx, st, id)
	for _, where := range slices.Sorted(maps.Keys(f.checks)) { // live rollouts sort first
		specs = append(specs, f.checks[where])
	}
	return specs, err
}

func search(ctx context.Context, st store.Store, id plugins.ID) (*finder, error) {
	f := &finder{id: id, seen: map[string]bool{}, checks: map[string]*donav1.StartRolloutRequest{}}
	var services []string
	err := st.View(ctx, func(tx store.ReadTx) (err error) {
		services, err = service.New(st, nil, "").Services(tx)
		return cmp.Or(err, f.pool(tx))
	})
	for err == nil && len(services) > 0 {
		batch := services[:min(len(services), batchSize)]
		services = services[len(batch):]
		err = st.View(ctx, func(tx store.ReadTx) error {
			var keys []string
			for _, name := range batch {
				keys = append(keys, key(name, "policy"), key(name, "template"), key(name, "rollout"), key(name, "delivery"), key(name, "variants"))
			}
			_, err := tx.GetMany(keys...) // one round trip
			for _, name := range batch {
				err = cmp.Or(err, f.service(tx, name))
			}
			return err
		})
	}
	return f, err
}

func key(service, record string) string { return "svc/" + service + "/" + record }

type finder struct {
	id     plugins.ID
	seen   map[string]bool
	found  []plugins.Instance
	checks map[string]*donav1.StartRolloutRequest // by location
}

// add notes a use. An exec plugin runs defaultCommand unless its configuration names one.
func (f *finder) add(kind plugins.Kind, name string, config *structpb.Struct, where, defaultCommand string) (matches bool) {
	command := cmp.Or(config.GetFields()["command"].GetStringValue(), defaultCommand)
	if f.id != (plugins.ID{Kind: kind, Name: name}) && (name != "exec" || f.id != plugins.ID{Kind: "command", Name: command}) {
		return false
	}
	if encoded, err := (proto.MarshalOptions{Deterministic: true}).Marshal(config); err != nil || !f.seen[string(encoded)] {
		f.seen[string(encoded)] = true
		f.found = append(f.found, plugins.Instance{ID: where, Config: config})
	}
	return true
}

func (f *finder) service(tx store.ReadTx, name string) (err error) {
	load := func(record string, into proto.Message) {
		if err == nil {
			_, err = store.Load(tx, key(name, record), into)
		}
	}
	var (
		policy     statev1.Policy
		template   donav1.StartRolloutRequest
		current    statev1.Rollout
		history    statev1.VariantHistory
		delivery   statev1.Delivery
		deployment statev1.DeploymentState
	)
	load("policy", &policy)
	load("template", &template)
	load("rollout", &current)
	err = cmp.Or(err, records.LoadOptional(tx, key(name, "variants"), &history))
	if load("delivery", &delivery); delivery.LiveDeployment != "" {
		load("deployment/"+delivery.LiveDeployment, &deployment)
	}
	if err != nil {
		return err
	}
	p := policy.Policy
	f.add(plugins.KindStrategy, cmp.Or(p.GetStrategy(), service.DefaultStrategy), p.GetStrategyConfig(), "policy of service "+name, "")
	f.add(plugins.KindProbe, p.GetProbe(), p.GetProbeConfig(), "policy of service "+name, "")
	if rollout.Phase(current.State).Live() {
		f.queries(current.Spec, "rollout", name)
	}
	if watch := history.PromotionWatch; watch != nil {
		running := proto.CloneOf(watch.Spec)
		running.Analysis = slices.DeleteFunc(running.Analysis, func(q *donav1.AnalysisQuery) bool { return q.AfterPromotionSeconds == 0 })
		f.queries(running, "promoted rollout", name)
	}
	f.queries(&template, "rollout template", name)
	f.queries(deployment.Spec.GetCanary(), "deployment", name)
	return nil
}

func (f *finder) queries(spec *donav1.StartRolloutRequest, record, service string) {
	where := record + " of service " + service
	for _, q := range spec.GetAnalysis() {
		matches := f.add(plugins.KindAnalysis, cmp.Or(q.Provider, "prometheus"), q.Config, "query "+q.Name+" in the "+where, q.Name)
		if matches && record != "deployment" { // its checks run in its rollout
			only := proto.CloneOf(spec)
			only.Service, only.Analysis = service, []*donav1.AnalysisQuery{q}
			if comparegate.Selected(spec) { // the check then gets a comparison
				only.Analysis = append(only.Analysis, comparegate.Query())
			}
			f.checks[where+"/"+q.Name] = only
		}
	}
}

// pool includes a strategy that an operator has overridden, because it applies again when
// the override is dropped.
func (f *finder) pool(tx store.ReadTx) error {
	var state statev1.PoolConfig
	if version, err := store.Load(tx, "pool/config", &state); err != nil || version == 0 {
		return err
	}
	config, err := poolconfig.ParseStored("pool configuration", state.Yaml)
	if err != nil {
		return err
	}
	add := func(kind plugins.Kind, name string, values map[string]any, where string) {
		s, invalid := structpb.NewStruct(values)
		err = errors.Join(err, invalid)
		f.add(kind, name, s, where, "")
	}
	for _, r := range config.Routings {
		add(plugins.KindStrategy, r.Strategy, r.StrategyConfig, "pool routing "+r.Name)
		override := state.Routings[r.Name]
		f.add(plugins.KindStrategy, override.GetStrategy(), override.GetStrategyConfig(), "override of pool routing "+r.Name, "")
	}
	for _, u := range config.Upstreams {
		add(plugins.KindProbe, u.Check.Probe, u.Check.ProbeConfig, "pool upstream "+u.Name)
	}
	return err
}
