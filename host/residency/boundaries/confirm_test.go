package boundaries_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A caller's clock, a slow transaction or the estimate of the store's clock can date a confirmation
// before the change.
func TestConfirmationThatIsDatedBeforeARevocation(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		single, several, behind := c.startCaller(host, "single", ""), c.startCaller(host, "several", ""), c.startCaller(host, "behind", "")
		callers := []*accountant{single, several, behind}
		for _, a := range callers {
			a.account.ExemptServices = []string{"pay"}
		}
		runFor(time.Minute, callers...)
		time.Sleep(2 * time.Second)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)})
		looser := &donav1.ListMissingCallersRequest{Looser: true}
		c.equal(fmt.Sprint(c.listMissing(looser).Total), "3")

		single.account.OldestVersion, single.account.ExemptServices = c.version(), nil
		several.account.ExemptServices = nil // its oldest snapshot is that of another service
		for _, a := range callers {
			batch := a.batch(0)
			batch.Account.ThroughUnixMs -= 1000
			a.send(batch)
		}
		var pods []string
		for _, caller := range c.listMissing(looser).Callers {
			pods = append(pods, caller.Pod)
		}
		c.equal(strings.Join(pods, " "), "shop/behind")
	})
}
