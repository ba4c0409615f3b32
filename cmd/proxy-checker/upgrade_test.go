package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestConfigurationsInUse(t *testing.T) {
	h, err := plugins.New(plugins.Options{})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		p, id := newProbes(h), plugins.ID{Kind: plugins.KindProbe, Name: "mine"}
		p.noteUse("mine", nil, &pluginv1.CheckRequest{Service: "shop"})
		p.noteUse("mine", nil, &pluginv1.CheckRequest{Service: "cart"})
		p.noteUse("tcp", nil, &pluginv1.CheckRequest{Service: "cart"})
		if _, err := p.inUse(t.Context(), id); err == nil {
			t.Error("a checker that has just started claims to know every configuration")
		}
		time.Sleep(learnTime)
		if uses, err := p.inUse(t.Context(), id); err != nil || len(uses) != 1 || uses[0].ID != "probe configuration of service shop" {
			t.Errorf("%v, %v", uses, err)
		}
		time.Sleep(useTTL)
		if p.look(); len(p.recent("mine")) != 0 {
			t.Error("a configuration without tasks is still in use")
		}
	})
}
