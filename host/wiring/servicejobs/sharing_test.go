package servicejobs

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestUpgradeOpensOnlyAServiceThatWasOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := embedded.OpenMemory(embedded.Options{})
		o := Options{Store: st, Plane: service.New(st, audit.New("example.org"), "h1"), Alarms: new(alarm.Set)}
		ctx, cancel := context.WithCancel(t.Context())
		var job sync.WaitGroup
		defer func() {
			cancel()
			job.Wait()
			must(t, st.Close())
		}()
		// A host of the previous release has created the first, and cleared the rule of the second.
		for _, name := range []string{"old", "cleared"} {
			must(t, st.Update(ctx, store.Soft, func(tx store.Tx) error {
				beat := &donav1.EndpointHeartbeat{Service: name, EndpointId: "a", Address: name + ".test:80", Variant: "v1", Tcp: true}
				must(t, o.Plane.Registered(tx, &statev1.Lease{Scope: name, Id: "a"}, nil, beat))
				record, err := connections.Load(tx, name)
				must(t, err)
				record.Tcp.RequiresSharing = name != "old"
				must(t, store.Save(tx, connections.Key(name), record))
				return tx.Delete(sharing.Key(name))
			}))
		}
		load := func(name string) (access sharing.Access) {
			must(t, st.View(ctx, func(tx store.ReadTx) (err error) {
				access, err = sharing.Load(tx, name)
				return err
			}))
			return access
		}
		if load("cleared").Admits("blog") {
			t.Error("a service that was created closed is open")
		}
		job.Go(func() { _ = o.upgradeSharing(ctx) })

		time.Sleep(callersReturn / 2)
		if old := load("old"); !old.AwaitsUpgrade() {
			t.Errorf("its callers have had no time to return: %+v", old)
		}
		time.Sleep(callersReturn)
		if cleared := load("cleared"); !cleared.Stored || cleared.Admits("blog") {
			t.Errorf("a service that was created closed has %+v", cleared)
		}
		if old := load("old"); !slices.Equal(old.Rule.GetConsumers(), []string{"*"}) {
			t.Errorf("a service without known callers has %+v", old)
		}
		if alarms := o.Alarms.List(); len(alarms) != 1 || !strings.Contains(alarms[0], "dona share set old") {
			t.Errorf("the alarms are %q", alarms)
		}

		must(t, o.Plane.SetShared(ctx, "admin", &donav1.SetSharedServiceRequest{Service: "old", Consumers: []string{"*"}}))
		time.Sleep(2 * sharingInterval)
		if alarms := o.Alarms.List(); len(alarms) > 0 {
			t.Errorf("after an admin chose *, the alarms are %q", alarms)
		}
	})
}
