package rehearsal

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Evaluate runs a rehearsal. Its value is the number of pages that work on both variants. If no
// page can be compared, it passes with the value 0, because a broken stable must not block its fix.
func Evaluate(ctx context.Context, transport http.RoundTripper, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	switch {
	case req.GetRehearsal() == nil:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: "select this plugin with rehearse: true or --rehearse"}
	case len(req.CanaryAddresses) == 0:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: req.CanaryVariant + " has no endpoint"}
	case len(req.StableAddresses) == 0:
		return passed(0, "nothing was compared: "+req.StableVariant+" has no endpoint")
	}
	r := newRun(transport, req)
	ctx, cancel := context.WithTimeout(ctx, timeLimit+r.warmup)
	defer cancel()
	var trend *loss
	r.comparePages(ctx)
	if r.mayPass() && r.baseline.lost == nil {
		trend = r.findTrend(ctx)
	}
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING}
	state := stateOf(req)
	// The next run has current addresses. If they are the same, stable is down.
	mayRepeat := !req.DryRun && !slices.Equal(req.State, state)
	mayBeReplaced := mayRepeat && (r.stable.wasReached || r.baseline.unverified)
	switch {
	case r.hasDifference():
		reply = r.breach(r.pagesWhere(isDifferent))
	case ctx.Err() != nil:
		reply.Detail = "the pages responded too slowly to finish the rehearsal; exclude slow ones with rehearse_exclude"
	case r.unreachable != nil:
		reply.Detail = fmt.Sprintf("the host reaches %s, but not %s: %v", r.stable.name, r.canary.name, r.unreachable)
	case r.baseline.lost != nil && mayBeReplaced:
		reply.Detail = fmt.Sprintf("%s cannot be reached from the host, so the rehearsal will be repeated: %v", r.stable.name, r.baseline.lost)
		reply.State = state
	case !r.mayPass():
		p := r.pagesWhere(isUnconfirmed)[0]
		reply.Detail = fmt.Sprintf("%s %s, but an outage or a rate limit prevented the confirmation", r.describeRequest(p, r.canary), p.loss.what)
	case trend != nil:
		reply.Verdict = donav1.Verdict_VERDICT_BREACH
		reply.Detail = fmt.Sprintf("%s %s; %s %s", r.canary.name, trend.what, r.stable.name, trend.stable)
		reply.Differences = []string{trend.symptom}
	case r.trendInterrupted:
		reply.Detail = fmt.Sprintf("%s seems slow or fails some requests, but an outage or a rate limit of %s prevented the confirmation", r.canary.name, r.stable.name)
	default:
		reply = r.pass()
	}
	reply.Evidence = r.evidence()
	return reply
}

// stateOf identifies stable's addresses.
func stateOf(req *pluginv1.EvaluateRequest) []byte {
	return fmt.Append(nil, classify.Hash(strings.Join(slices.Sorted(slices.Values(req.StableAddresses)), " ")))
}

func newRun(transport http.RoundTripper, req *pluginv1.EvaluateRequest) *run {
	in := req.Rehearsal
	newVariant := func(name string, addresses []string) *variant {
		return &variant{
			name: name, endpoints: addresses[:min(len(addresses), maxEndpoints)], settings: in, transport: transport,
			firstServed: map[string]*page{}, assets: map[assetKey]*assetResult{},
		}
	}
	r := &run{
		stable: newVariant(req.StableVariant, req.StableAddresses), canary: newVariant(req.CanaryVariant, req.CanaryAddresses),
		accepted: in.Accepted, warmup: min(time.Duration(in.WarmupSeconds)*time.Second, maxWarmup), began: time.Now(),
		moves: moves{}, invented: map[string]*catchAll{},
	}
	r.pages, r.site = pagesOf(in)
	r.stable.pacer, r.canary.pacer = newPacers(len(r.pages))
	if all := len(req.CanaryAddresses); all > maxEndpoints {
		r.note("only %d of the %d endpoints of %s were tested", maxEndpoints, all, r.canary.name)
	}
	return r
}

// pagesOf also returns the site's first page, which is the last of the listed ones.
func pagesOf(in *pluginv1.Rehearsal) (pages []*page, site *url.URL) {
	for _, p := range in.Pages {
		u, err := safepath.ParseURL(p.Url)
		if err != nil || safepath.Excluded(u.Path, in.Exclude) {
			continue
		}
		if u.Host == "" { // no proxy has reported the site's name yet
			u.Scheme, u.Host = "http", "localhost"
		}
		if site == nil || p.Listed {
			site = u
		}
		pages = append(pages, &page{Page: p, url: u, outcome: untested, cause: noTime})
	}
	return pages, site
}
