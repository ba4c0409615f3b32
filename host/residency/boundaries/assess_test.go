package boundaries_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

func TestRiskOfUnseenCalls(t *testing.T) {
	type change func(c *cluster, u *regions.Unseen)
	nothing := func(*cluster, *regions.Unseen) {}
	region := func(name, boundary string, networks ...string) change {
		return func(c *cluster, _ *regions.Unseen) { c.setRegion(name, boundary, networks...) }
	}
	grant := func(c *cluster, u *regions.Unseen) {
		c.exempt(true)
		u.ExemptServices = []string{"pay"}
	}
	revoke := func(c *cluster, _ *regions.Unseen) { c.exempt(false) }
	grantAndRevoke := func(c *cluster, _ *regions.Unseen) {
		c.exempt(true)
		time.Sleep(time.Second)
		c.exempt(false)
	}
	forgetHistory := func(c *cluster, _ *regions.Unseen) {
		c.update(func(tx store.Tx) error { return tx.Delete(regions.HistoryKey) })
	}
	inUS := func(_ *cluster, u *regions.Unseen) { u.Region = "us-east" }
	both := func(first, second change) change {
		return func(c *cluster, u *regions.Unseen) {
			first(c, u)
			second(c, u)
		}
	}
	for name, test := range map[string]struct {
		before, during, after change // the caller's silence
		want                  string
	}{
		"no change":                {nothing, nothing, nothing, "uncounted eu"},
		"an unrelated network":     {nothing, region("us-east", "", "10.3.0.0/16", "10.4.0.0/16"), nothing, "uncounted eu"},
		"the boundary grows":       {nothing, region("us-east", "eu"), nothing, "uncounted eu"},
		"another boundary":         {nothing, region("us-east", "us"), nothing, "uncounted eu"},
		"the boundary shrinks":     {nothing, region("eu-central", ""), nothing, "crossing eu"},
		"it shrinks later":         {nothing, nothing, region("eu-central", ""), "uncounted eu"},
		"it is restored later":     {nothing, region("eu-central", ""), region("eu-central", "eu"), "crossing eu"},
		"the caller joins":         {inUS, region("us-east", "us"), nothing, "crossing us"},
		"the caller is unbounded":  {inUS, both(grant, region("eu-central", "")), nothing, "uncounted "},
		"the caller is unplaced":   {func(_ *cluster, u *regions.Unseen) { u.Region = "" }, region("eu-central", ""), nothing, "uncounted "},
		"an endpoint is excluded":  {nothing, both(region("eu-central", "eu", "10.22.0.0/16"), region("us-east", "", "10.2.0.0/15")), nothing, "crossing eu"},
		"an exception":             {grant, nothing, nothing, "exception eu"},
		"an unreported exception":  {nothing, func(c *cluster, _ *regions.Unseen) { c.exempt(true) }, nothing, "exception eu"},
		"it is revoked":            {grant, revoke, nothing, "crossing eu"},
		"it is revoked later":      {grant, nothing, revoke, "exception eu"},
		"it was revoked before":    {grantAndRevoke, nothing, nothing, "uncounted eu"},
		"it missed the revocation": {both(grant, revoke), nothing, nothing, "crossing eu"},
		"a brief exception":        {nothing, grantAndRevoke, nothing, "crossing eu"},
		"it has no watch then":     {nothing, both(func(_ *cluster, u *regions.Unseen) { u.ContactMS = u.Span.FromMS }, grantAndRevoke), nothing, "uncounted eu"},
		"any service":              {nothing, both(func(_ *cluster, u *regions.Unseen) { u.Services = nil }, grantAndRevoke), nothing, "crossing eu"},
		"no account, current":      {grantAndRevoke, func(_ *cluster, u *regions.Unseen) { u.HasAccount = false }, nothing, "uncounted eu"},
		"no account, outdated": {grantAndRevoke, func(_ *cluster, u *regions.Unseen) {
			u.HasAccount = false
			u.OldestVersion--
		}, nothing, "crossing eu"},
		"unknown version":         {nothing, func(_ *cluster, u *regions.Unseen) { u.OldestVersion = 0 }, nothing, "crossing eu"},
		"no history or change":    {forgetHistory, nothing, nothing, "uncounted eu"},
		"no history of a change":  {nothing, both(region("us-east", "eu"), forgetHistory), nothing, "crossing "},
		"no history of a revoked": {nothing, both(grantAndRevoke, forgetHistory), nothing, "crossing eu"},
		"beyond the history": {nothing, func(c *cluster, _ *regions.Unseen) {
			for i := range 130 {
				c.setRegion("ap-south", "", "10.9."+strconv.Itoa(i)+".0/24")
			}
		}, nothing, "crossing "},
		"the store lost writes": {nothing, func(c *cluster, u *regions.Unseen) {
			c.update(func(tx store.Tx) error {
				return regions.RememberLoss(tx, residency.Span{FromMS: u.Span.FromMS, ToMS: tx.Now().UnixMilli()})
			})
		}, nothing, "crossing eu"},
	} {
		t.Run(name, func(t *testing.T) {
			inBoundary(t, func(c *cluster) {
				u := regions.Unseen{Origin: regions.Origin{Region: "eu-west"}, Services: []string{"pay"}, HasAccount: true}
				test.before(c, &u)
				time.Sleep(time.Minute)
				u.OldestVersion, u.Span.FromMS = c.version(), time.Now().UnixMilli()
				time.Sleep(time.Minute)
				test.during(c, &u)
				time.Sleep(time.Minute)
				u.Span.ToMS = time.Now().UnixMilli()
				time.Sleep(time.Minute)
				test.after(c, &u)
				c.view(func(tx store.ReadTx) error {
					timeline, err := regions.LoadTimeline(tx)
					c.must(err)
					risk, boundary, err := timeline.Assess(u)
					c.equal(string(risk)+" "+boundary, test.want)
					return err
				})
			})
		})
	}
}
