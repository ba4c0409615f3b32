package service_test

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (w *world) access() (access sharing.Access) {
	w.tb.Helper()
	w.view(func(tx store.ReadTx) (err error) {
		access, err = sharing.Load(tx, "web")
		return err
	})
	return access
}

func TestTheClosedDefaultEndsWithTheTCPService(t *testing.T) {
	w := newWorld(t)
	w.register(instance("m", "v1", "tcp crashed"))
	if access := w.access(); !access.Stored || access.Admits("blog") {
		t.Errorf("a host of the previous release would not find a closed rule: %+v", access)
	}
	w.act("leave m")
	w.view(func(tx store.ReadTx) error { return w.plane.CheckDelete(tx, "web", false) })
	w.register(instance("h", "v1", ""))
	if access := w.access(); access.Rule != nil {
		t.Errorf("the HTTP service has %+v", access)
	}
}

func TestUpgradeNamesTheRecordedCallers(t *testing.T) {
	for callers, want := range map[string]string{
		"shop,blog,shop": "blog shop",
		"web,blog":       "blog web",
		"web":            "* web",
		"blog,":          "* blog", // one has no name
	} {
		w := newWorld(t)
		w.update(func(tx store.Tx) error {
			return store.Save(tx, "shared/web/connections", &statev1.Connections{Service: "web", Tcp: &statev1.TcpRule{Enabled: true}})
		})
		if access := w.access(); !access.Admits("blog") || access.Consumers(true)[0] != "*" {
			t.Errorf("before its upgrade, the service has %+v", access)
		}
		sharer := service.NewSharer(w.plane)
		must(t, sharer.Upgrade(t.Context(), "web", strings.Split(callers, ",")))
		must(t, sharer.Upgrade(t.Context(), "web", []string{"late"})) // as another host does
		if got := strings.Join(w.access().Rule.Consumers, " "); got != want {
			t.Errorf("the callers %q give the rule %q, want %q", callers, got, want)
		}
		must(t, sharer.ChangeConsumers(t.Context(), "admin", &donav1.ChangeConsumersRequest{Service: "web", Add: []string{"new"}}))
		if access := w.access(); access.OpenByUpgrade() != strings.HasPrefix(want, "*") {
			t.Errorf("after an addition, the service has %+v", access)
		}
	}
}
