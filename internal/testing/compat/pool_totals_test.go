//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func (d *deployment) poolTotals() *controlplanev1.GetTrafficResponse {
	d.t.Helper()
	return query(d, &controlplanev1.GetTrafficResponse{}, "pool traffic --day")
}

// storePoolTotals sends requests through a gateway, and returns the totals once they include all.
func (d *deployment) storePoolTotals(gateway *http.Client) (totals *controlplanev1.GetTrafficResponse) {
	const requests = 5
	d.t.Helper()
	for range requests {
		systest.Until(d.t, "the shop", func() bool {
			body, err := get(gateway, "http://shop.test/")
			return err == nil && string(body) == "shop"
		})
	}
	systest.Within(d.t, patience, func() error {
		totals = d.poolTotals()
		if c := totals.GetTotal(); c.GetRequests()-c.GetRejectedRequests()-c.GetRefusedRequests()-c.GetFailedRequests() != requests {
			return fmt.Errorf("want %d served requests, got %v", requests, totals)
		}
		return nil
	})
	return totals
}

// expectPoolTotals checks that the host reports the stored totals for a day, and then no longer.
func (d *deployment) expectPoolTotals(stored *controlplanev1.GetTrafficResponse) {
	d.t.Helper()
	counts := func(totals *controlplanev1.GetTrafficResponse) map[string]proto.Message {
		return map[string]proto.Message{"pool totals": &controlplanev1.GetTrafficResponse{
			Total: totals.GetTotal(), Upstreams: totals.GetUpstreams(), Sites: totals.GetSites(), Clients: totals.GetClients(),
		}}
	}
	got := d.poolTotals()
	end := stored.GetTo().AsTime()
	windowStart := got.GetFrom().AsTime()
	switch {
	case windowStart.Before(end.Add(-time.Hour)): // the requests may be in the hour before their totals were read
		d.expectRecords(counts(got), counts(stored))
	case windowStart.After(end) && got.GetTotal().GetRequests() > 0:
		d.t.Errorf("the totals since %s include requests from before %s: %v", windowStart, end, got)
	}
}
