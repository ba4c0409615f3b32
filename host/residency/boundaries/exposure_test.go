package boundaries_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/residency/exposure"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestExposuresFollowTheirEndpoints(t *testing.T) {
	inCluster(t, func(c *cluster) {
		began := time.Now().UnixMilli()
		expose := func(id, address string) {
			beat := &donav1.EndpointHeartbeat{Service: "pay", EndpointId: id, Variant: "v1", Address: "10.1.0.1:80", Mtls: true, ExposedAddress: address}
			c.update(func(tx store.Tx) error {
				return c.plane.Registered(tx, &statev1.Lease{Scope: "pay", Id: id}, nil, beat)
			})
			time.Sleep(time.Second)
		}
		unaudited := func() (text string) {
			c.view(func(tx store.ReadTx) error {
				gaps, err := exposure.Gaps(tx, tx.Now().UnixMilli())
				for _, g := range gaps {
					text += fmt.Sprintf("%s from %d to %d; ", g.Instance, (g.FromMS-began)/1000, (g.ToMS-began)/1000)
				}
				return err
			})
			return text
		}
		exposures := service.NewExposures(c.plane)
		expose("a", "[::]:5432")
		expose("a", "[::]:5432")
		expose("a", "10.1.0.2:5432")
		expose("b", "")
		c.must(exposures.EndOrphans(c.t.Context()))
		c.equal(unaudited(), "10.1.0.2:5432 from 2 to 4; 10.1.0.1:5432 from 0 to 2; ")
		c.must(exposures.Audit(c.t.Context()))
		c.equal(unaudited(), "10.1.0.2:5432 from 2 to 4; ")

		c.update(func(tx store.Tx) error { return tx.Delete("svc/pay/ep/a") }) // as a host that does not know exposures
		c.must(exposures.EndOrphans(c.t.Context()))
		time.Sleep(time.Hour)
		c.equal(unaudited(), "10.1.0.2:5432 from 2 to 4; ")
	})
}
