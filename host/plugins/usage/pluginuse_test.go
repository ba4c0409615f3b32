package usage

import (
	"context"
	"errors"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestFind(t *testing.T) {
	st := embedded.OpenMemory(embedded.Options{})
	defer st.Close()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	config := func(key, value string) *structpb.Struct {
		return &structpb.Struct{Fields: map[string]*structpb.Value{key: structpb.NewStringValue(value)}}
	}
	spec := func(name, provider, mode string) *donav1.StartRolloutRequest {
		return &donav1.StartRolloutRequest{Analysis: []*donav1.AnalysisQuery{{Name: name, Provider: provider, Config: config("mode", mode)}}}
	}
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	plane := service.New(st, audit.New("example.org"), "h")
	for name, probe := range map[string]string{"a": "mine", "b": "mine", "c": "exec"} {
		must(plane.SetPolicy(t.Context(), "admin", &donav1.SetServicePolicyRequest{Service: name, Probe: probe, ProbeConfig: config("command", "ping")}, accept, accept))
	}
	must(st.Update(t.Context(), store.Hard, func(tx store.Tx) error {
		err := plane.PutRolloutTemplate(tx, "a", spec("q", "mine", "template"))
		for key, record := range map[string]proto.Message{
			"svc/a/rollout":       &statev1.Rollout{State: donav1.RolloutStatus_STATE_PAUSED, Spec: spec("q", "mine", "live")},
			"svc/b/rollout":       &statev1.Rollout{State: donav1.RolloutStatus_STATE_PROMOTED, Spec: spec("q", "mine", "ended")},
			"svc/b/delivery":      &statev1.Delivery{LiveDeployment: "d1"},
			"svc/b/deployment/d1": &statev1.DeploymentState{Spec: &donav1.StartDeploymentRequest{Canary: spec("smoke", "exec", "")}},
			"pool/config": &statev1.PoolConfig{Routings: map[string]*statev1.RoutingSwitch{"all": {Strategy: "mine"}}, Yaml: `
cluster: {id: c1}
upstreams: [{name: dc, protocol: http, source: {type: static, proxies: []}, check: {probe: mine, probeConfig: {a: 1}}}]
routings: [{name: all, upstreams: [{name: dc}], strategy: mine, strategyConfig: {a: 1}}]`},
		} {
			err = errors.Join(err, store.Save(tx, key, record))
		}
		return err
	}))
	for id, want := range map[plugins.ID][]string{
		{Kind: "probe", Name: "mine"}:    {"pool upstream dc", "policy of service a"}, // b has the same configuration
		{Kind: "analysis", Name: "mine"}: {"query q in the rollout of service a", "query q in the rollout template of service a"},
		{Kind: "strategy", Name: "mine"}: {"pool routing all", "override of pool routing all"},
		{Kind: "command", Name: "ping"}:  {"policy of service c"},
		{Kind: "command", Name: "smoke"}: {"query smoke in the deployment of service b"},
		{Kind: "command", Name: "mine"}:  nil,
	} {
		uses, err := Find(t.Context(), st, id)
		var got []string
		for _, use := range uses {
			got = append(got, use.ID)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", id, got, err, want)
		}
	}
	must(st.Update(t.Context(), store.Hard, func(tx store.Tx) error { return tx.Put("svc/b/policy", []byte{0xff}) }))
	if _, err := Find(t.Context(), st, plugins.ID{Kind: "probe", Name: "mine"}); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("with a corrupt policy: %v", err)
	}
}
