//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"strconv"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func is080(v version) bool { return v.name == "0.8.0" }

// requestShop sends n requests that succeed.
func (d *deployment) requestShop(client *http.Client, n int) {
	d.t.Helper()
	for range n {
		systest.Until(d.t, "the shop", func() bool {
			body, _ := get(client, "http://shop.test/")
			return string(body) == "shop"
		})
	}
}

// awaitTotals waits until the totals have that many served requests, of which some are
// incomplete, and returns them.
func (d *deployment) awaitTotals(served, incomplete uint64) (totals *controlplanev1.GetTrafficResponse) {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		totals = query(d, &controlplanev1.GetTrafficResponse{}, "pool traffic")
		if c := totals.GetTotal(); c.GetRequests()-c.GetFailedRequests() != served || totals.IncompleteRequests != incomplete {
			return fmt.Errorf("want %d served and %d incomplete requests, got\n%s", served, incomplete, d.dona("pool traffic"))
		}
		return nil
	})
	return totals
}

func TestTotalsCountReleasedGateway(t *testing.T) {
	eachReleaseIf(t, is080, func(t *testing.T, released version) {
		d := newDeployment(t, current, "embedded")
		d.startHost(current)
		d.configurePool()
		d.requestShop(d.startGateway(released), 5)
		d.awaitTotals(5, 5)
	})
}

// A released host keeps the totals without reading them. They survive its backup, and report
// the outcomes that it received as dropped.
func TestReleasedHostKeepsTotals(t *testing.T) {
	eachReleaseIf(t, is080, func(t *testing.T, released version) {
		d := newDeployment(t, released, "embedded")
		d.cli = current
		d.startHost(current)
		d.configurePool()
		client := d.startGateway(current)
		d.requestShop(client, 5)
		counted := d.awaitTotals(5, 0).Total.Requests

		d.stopHost()
		d.startHost(released)
		d.checkGateway(client)
		systest.Until(t, "the released host to receive an outcome", func() bool {
			reported, err := strconv.ParseUint(systest.Metric(d.gatewayAdmin, "proxy_gateway_outcomes_reported_total"), 10, 64)
			return err == nil && reported > counted
		})
		d.dona("store check")
		d.dona("store backup backup.db")
		d.stopHost()
		d.restoreBackup(released)

		d.startHost(current)
		d.dona("store release")
		d.dona("store check")
		d.requestShop(client, 1)
		systest.Within(t, patience, func() error {
			totals := query(d, &controlplanev1.GetTrafficResponse{}, "pool traffic")
			if totals.Total.Requests < 6 || totals.DroppedOutcomes == 0 {
				return fmt.Errorf("got\n%s", d.dona("pool traffic"))
			}
			return nil
		})
	})
}
