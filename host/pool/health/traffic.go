package health

import (
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/pool/ownership"
)

const (
	// trialWindow is how long after an ejection only a trial request can restore a proxy.
	// Checks can do so afterwards, because the worker may be idle or gone.
	trialWindow = 5 * time.Minute
	maxEjection = 24 * time.Hour
	// failingAfter is the number of failures in one batch that make a proxy suspect.
	failingAfter = 3
)

// Evidence is what one batch of outcomes shows about a proxy. The zero value only
// warrants an early check.
type Evidence struct {
	Ejected  *controlplanev1.Outcome // the ejection in effect at the end of the batch
	Restored bool
	Failing  bool // inferred for a worker without outlier detection
}

// Weigh returns the evidence by proxy ID. Proxies that need no action are omitted.
func Weigh(outcomes []*controlplanev1.Outcome) map[string]Evidence {
	evidence := map[string]Evidence{}
	var unattributed []*controlplanev1.Outcome
	for _, o := range outcomes {
		switch o.Verdict {
		case controlplanev1.Outcome_VERDICT_EJECTED:
			evidence[o.ProxyId] = Evidence{Ejected: o}
		case controlplanev1.Outcome_VERDICT_RESTORED:
			evidence[o.ProxyId] = Evidence{Restored: true}
		case controlplanev1.Outcome_VERDICT_PROXY:
			if _, ok := evidence[o.ProxyId]; !ok {
				evidence[o.ProxyId] = Evidence{}
			}
		case controlplanev1.Outcome_VERDICT_UNSPECIFIED:
			if !o.Success && o.Stage != controlplanev1.Outcome_STAGE_TUNNEL &&
				o.ErrorClass != controlplanev1.ErrorClass_ERROR_CLASS_CANCELED && o.ErrorClass != controlplanev1.ErrorClass_ERROR_CLASS_POLICY {
				unattributed = append(unattributed, o)
			}
		}
	}
	if len(unattributed) > 0 {
		attribute(evidence, unattributed, outcomes)
	}
	return evidence
}

// attribute evaluates failures without a verdict. A failure that the target could have
// caused counts only if another proxy reached that target, and none counts if the worker
// could use no proxy at all.
func attribute(evidence map[string]Evidence, failures, batch []*controlplanev1.Outcome) {
	worked, reached := map[string]bool{}, map[string]bool{}
	for _, o := range batch {
		if o.Success {
			worked[o.ProxyId], reached[o.TargetHost] = true, true
		}
	}
	count := map[string]int{}
	for _, o := range failures {
		if o.Stage == controlplanev1.Outcome_STAGE_DIAL || o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH || reached[o.TargetHost] {
			count[o.ProxyId]++
		} else if o.Stage == controlplanev1.Outcome_STAGE_RESPONSE_HEADERS {
			continue // a handshake check would add nothing
		}
		e := evidence[o.ProxyId]
		e.Failing = count[o.ProxyId] >= failingAfter && len(worked) > 0 && !worked[o.ProxyId]
		evidence[o.ProxyId] = e
	}
}

// Eject makes an available proxy suspect, and keeps checks from restoring it: a proxy can
// pass them and still fail every request. Dial failures are exempt, because a check covers
// them. p is not changed.
func Eject(p Proxy, nowMs int64, o *controlplanev1.Outcome, reason string) Proxy {
	next := Doubt(p)
	var hold time.Duration
	if o.Stage != controlplanev1.Outcome_STAGE_DIAL {
		hold = min(time.Duration(o.EjectedMs)*time.Millisecond, maxEjection) + trialWindow
		next.Health.FailedTraffic = o.ErrorClass != controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH
	}
	next.Health.EjectedUntilMs = max(next.Health.EjectedUntilMs, nowMs+hold.Milliseconds())
	next.Health.LastError = reason
	return next
}

// Restore ends an ejection after a successful trial request. An unhealthy proxy must still
// pass its checks. p is not changed.
func Restore(p Proxy, nowMs int64) Proxy {
	if p.Health.GetEjectedUntilMs() == 0 {
		return p
	}
	p.Health = proto.CloneOf(p.Health)
	p.Health.FailedTraffic = false
	p.Health.EjectedUntilMs = nowMs // cleared by the next successful check
	if p.State == ownership.Suspect {
		p.State, p.Health.LastError = ownership.Available, ""
	}
	return p
}
