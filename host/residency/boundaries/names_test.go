package boundaries_test

import (
	"testing"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestStoredLookalikesStayEditable(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.update(func(tx store.Tx) (err error) {
			var table *regions.Table
			for name, boundary := range map[string]string{"eu-west": "eu", "EU-West": "EU", "paris": "eu."} {
				table, err = table.With(name, &donav1.Region{Name: name, Boundary: boundary}, tx.Now())
				c.must(err)
			}
			return table.Save(tx, false)
		})
		c.setRegion("EU-West", "EU", "10.1.0.0/16")
		c.setRegion("berlin", "EU")
		c.setRegion("paris", "eu")
		for name, boundary := range map[string]string{"paris": "eu.", "euwest": "eu"} {
			_, err := c.editor.Set(c.t.Context(), "admin", &donav1.SetRegionRequest{Name: name, Boundary: &boundary, Force: true, ReleaseCallers: true})
			if !refusal.Is(err, refusal.Invalid) {
				c.t.Errorf("region %s in boundary %s: got %v, want a rejection", name, boundary, err)
			}
		}
		_, err := c.editor.Delete(c.t.Context(), "admin", &donav1.DeleteRegionRequest{Name: "EU-West"})
		c.must(err)
	})
}
