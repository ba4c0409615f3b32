package servicejobs

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/connections"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestUpgradeKeepsPlaintextOnlyForAnAdminOrARecentCaller(t *testing.T) {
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
		update := func(change func(store.Tx) error) { must(t, st.Update(ctx, store.Soft, change)) }
		call := func(name string) {
			update(func(tx store.Tx) error { return connections.NotePlaintextCallers(tx, name, []string{"10.0.0.7"}) })
		}
		staysOpen := map[string]bool{"admin": true, "called": true, "idle": false, "called-earlier": false}
		for name := range staysOpen {
			update(func(tx store.Tx) error {
				beat := &donav1.EndpointHeartbeat{Service: name, EndpointId: "a", Address: name + ".test:80", Variant: "v1", Mtls: true}
				must(t, o.Plane.Registered(tx, &statev1.Lease{Scope: name, Id: "a"}, nil, beat))
				rule := &statev1.PlaintextRule{State: donav1.CallerList_PLAINTEXT_ALLOWED, ByAdmin: name == "admin"}
				return store.Save(tx, connections.Key(name), &statev1.Connections{Service: name, Plaintext: rule})
			})
		}
		call("called-earlier")
		time.Sleep(26 * time.Hour)
		job.Go(func() { _ = o.upgradePlaintext(ctx) })
		time.Sleep(callersReturn / 2)
		call("called")
		time.Sleep(callersReturn)

		for name, want := range staysOpen {
			must(t, st.View(ctx, func(tx store.ReadTx) error {
				rules, err := o.Plane.Connections.PortRules(tx, name)
				if open := rules.Plaintext == donav1.CallerList_PLAINTEXT_ALLOWED; open != want || rules.Plaintext == donav1.CallerList_PLAINTEXT_FORBIDDEN {
					t.Errorf("the ports of %s get %v", name, rules.Plaintext)
				}
				return err
			}))
		}
		if alarms := o.Alarms.List(); len(alarms) != 1 || !strings.Contains(alarms[0], "dona policy set called --plaintext") {
			t.Errorf("the alarms are %q", alarms)
		}
		update(func(tx store.Tx) error {
			return o.Plane.Connections.Edit(tx, "called").Set("admin", &donav1.SetServicePolicyRequest{Plaintext: new(true)})
		})
		time.Sleep(2 * sharingInterval)
		if alarms := o.Alarms.List(); len(alarms) > 0 {
			t.Errorf("after an admin's choice, the alarms are %q", alarms)
		}
	})
}
