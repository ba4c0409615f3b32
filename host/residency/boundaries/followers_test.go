package boundaries_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store"
)

func TestACallerConfirmsAPrimaryAtAnyHost(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		watched, _ := c.startHost("h1")
		other, _ := c.startHost("h2")
		caller := client("reports", "eu-west", "10.1.0.2")
		expectEpoch := func(want string) {
			time.Sleep(time.Second)
			c.must(c.store.View(c.t.Context(), func(tx store.ReadTx) error {
				followers, err := callerledger.Followers(tx, "pay")
				got := ""
				for _, follower := range followers {
					got += fmt.Sprint(follower.Epoch)
				}
				c.equal(got, want)
				return err
			}))
		}
		watched.Join(caller, "pay", c.version())
		expectEpoch("0")
		c.equal(fmt.Sprint(watched.ConfirmPrimary(caller, "pay", 5), other.ConfirmPrimary(caller, "pay", 7)), "true false")
		expectEpoch("5")
		c.must(other.StorePrimary(c.t.Context(), caller, "pay", 7))
		watched.ConfirmPrimary(caller, "pay", 6)
		expectEpoch("7")
	})
}
