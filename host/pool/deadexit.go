package pool

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/dodona-project/dodona/host/pool/health"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// rememberResponsesMs is how long a response shows that a proxy's exit works.
const rememberResponsesMs = 10 * 60 * 1000

// exitEvidence finds proxies whose exit is dead. A check cannot: it sees one site, which may
// block the proxy. A second site that a gateway cannot reach through the proxy completes the
// evidence, unless any site has responded since the check's failure was confirmed.
//
// Responses are too frequent to store, so a host knows only those that were reported to it.
type exitEvidence struct {
	mu        sync.Mutex
	responded map[string]int64 // by proxy ID, when the last request that got a response began
	prunedMs  int64
}

// add records a batch's responses, and returns by proxy ID its suspensions for unreachable sites.
func (e *exitEvidence) add(outcomes []*controlplanev1.Outcome, nowMs int64) map[string][]*controlplanev1.Outcome {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.responded == nil {
		e.responded = map[string]int64{}
	}
	if nowMs-e.prunedMs > rememberResponsesMs {
		e.prunedMs = nowMs
		maps.DeleteFunc(e.responded, func(_ string, at int64) bool { return nowMs-at > rememberResponsesMs })
	}
	suspended := map[string][]*controlplanev1.Outcome{}
	for _, o := range outcomes {
		switch {
		case siteResponded(o):
			e.responded[o.ProxyId] = max(e.responded[o.ProxyId], nowMs-int64(o.LatencyMs))
		case suspendsUnreachable(o):
			suspended[o.ProxyId] = append(suspended[o.ProxyId], o)
		}
	}
	return suspended
}

// siteResponded counts refusals too. An open tunnel or a 5xx may come from the proxy alone.
func siteResponded(o *controlplanev1.Outcome) bool {
	if o.Stage == controlplanev1.Outcome_STAGE_TUNNEL {
		return o.BytesDown > 0
	}
	return o.Stage == controlplanev1.Outcome_STAGE_RESPONSE_HEADERS && o.Status != 0 && o.Status < http.StatusInternalServerError
}

func suspendsUnreachable(o *controlplanev1.Outcome) bool {
	refused := o.Refused || o.ClientBan || o.Status/100 == 4
	return o.Verdict == controlplanev1.Outcome_VERDICT_BANNED && o.SiteBan && !refused
}

// secondSite returns the suspension that shows a proxy's exit to be dead, or nil.
func (e *exitEvidence) secondSite(proxy *statev1.ProxyState, a admission, suspended []*controlplanev1.Outcome) *controlplanev1.Outcome {
	e.mu.Lock()
	works := e.responded[proxy.Id] >= proxy.CheckedMs
	e.mu.Unlock()
	if works || !proxy.ReachesNoSite || proxy.State != ownership.Available {
		return nil
	}
	for _, o := range suspended {
		if !slices.ContainsFunc(a.urls(), func(t routed) bool { return siteOf(t.URL) == o.TargetHost }) {
			return o
		}
	}
	return nil
}

// ejectDeadExit makes a proxy SUSPECT until a check URL responds, or for a limited time: no
// gateway has ejected it, so none sends the trial request that would show a site where it works.
func (p *Pool) ejectDeadExit(tx store.Tx, a admission, proxy *statev1.ProxyState, o *controlplanev1.Outcome) error {
	h := health.Proxy{State: proxy.State, Health: &statev1.ProxyHealth{}}
	if err := corruption.LoadOrEmpty(tx, healthKey(proxy.Id), h.Health); err != nil {
		return err
	}
	now := tx.Now().UnixMilli()
	h = health.Eject(h, now, o, fmt.Sprintf("its exit seems to be down: it reaches neither a check URL nor another site (%s)", causeOf(o)))
	h.Health.FailedTraffic = false
	if err := store.Save(tx, healthKey(proxy.Id), h.Health); err != nil {
		return err
	}
	return p.found(tx, a, proxy, h, "", now)
}
