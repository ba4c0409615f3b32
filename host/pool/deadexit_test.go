package pool_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool/ownership"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func (c *clinic) reportOutcome(id string, o *controlplanev1.Outcome) {
	x := c.join("w1")
	o.ProxyId, o.Routing, o.Stage = id, "all", controlplanev1.Outcome_STAGE_RESPONSE_HEADERS
	_, err := c.p.TakeOutcomes(c.ctx, &controlplanev1.OutcomeBatch{WorkerId: x.id, SessionId: x.session, Sequence: 1, Outcomes: []*controlplanev1.Outcome{o}})
	c.must(err)
	c.look()
}

func suspension(site string, status uint32) *controlplanev1.Outcome {
	return &controlplanev1.Outcome{TargetHost: site, Status: status, Verdict: controlplanev1.Outcome_VERDICT_BANNED, SiteBan: true, EjectedMs: 30_000}
}

func response() *controlplanev1.Outcome {
	return &controlplanev1.Outcome{TargetHost: "works.example", Status: 200, Success: true}
}

func admittedShared(t *testing.T, document string) (*clinic, []string) {
	return admitted(t, strings.Replace(document, "protocol: http", "protocol: http, shared: true", 1), 4)
}

func TestSecondUnreachableSiteEjects(t *testing.T) {
	for name, document := range checkURLs {
		t.Run(name, func(t *testing.T) {
			c, ids := admittedShared(t, document)
			ejected := func() { c.wantStates("ejected", census{ownership.Available: 3, ownership.Suspect: 1}) }
			c.reportOutcome(ids[0], response()) // before its exit died
			c.failURLs(6*time.Minute, resetBySite, ids[:1])
			c.reportOutcome(ids[0], suspension("other.example", 502))
			c.failURLs(5*time.Minute, resetBySite, ids[:1], ejected)
			c.failURLs(4*time.Minute, resetBySite, ids[:1])
			c.wantStates("it may work at a third site", census{ownership.Available: 4})

			c.reportOutcome(ids[0], suspension("other.example", 0))
			ejected()
			c.during(3*time.Minute, always(good))
			c.wantStates("its exit is back", census{ownership.Available: 4})
		})
	}
}

func TestSuspensionsThatShowNoDeadExit(t *testing.T) {
	for name, test := range map[string]struct {
		check    healthcheck.Report
		outcomes []*controlplanev1.Outcome
	}{
		"the check's site":       {resetBySite, []*controlplanev1.Outcome{suspension("site.example", 502)}},
		"a refusal":              {resetBySite, []*controlplanev1.Outcome{suspension("other.example", 403)}},
		"a third site works":     {resetBySite, []*controlplanev1.Outcome{response(), suspension("other.example", 502)}},
		"the check gets a reply": {refusedBySite, []*controlplanev1.Outcome{suspension("other.example", 502)}},
	} {
		c, ids := admittedShared(t, checkURLs["url and basic"])
		c.failURLs(6*time.Minute, test.check, ids[:1])
		for _, o := range test.outcomes {
			c.reportOutcome(ids[0], o)
		}
		c.wantStates(name, census{ownership.Available: 4})
	}
}
