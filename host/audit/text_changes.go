package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
)

// summaries has the kinds whose title and facts alone do not tell what changed, or whether it worked.
var summaries = map[string]func(*wording){
	"flag.set":            (*wording).flagChange,
	"flag.delete":         (*wording).flagDeletion,
	"flag.history.delete": (*wording).flagDeletion,
	"policy.set":          (*wording).policyChange,
	"plaintext.set":       (*wording).plaintextChange,
	"service.apply":       (*wording).namedChanges,
	"service.delete":      (*wording).serviceDeletion,
	"deployment.end":      (*wording).deploymentEnd,
	"rollout.step":        (*wording).transition,
	"rollout.redraw":      (*wording).transition,
	"rollout.hold":        (*wording).transition,
	"rollout.resume":      (*wording).transition,
	"rollout.pause":       (*wording).transition,
	"rollout.promote":     (*wording).transition,
	"rollout.rollback":    (*wording).transition,
	"rollout.abort":       (*wording).transition,
	"rollout.supersede":   (*wording).transition,
	"plugin.reload":       (*wording).pluginRequest,
	"plugin.reset":        (*wording).pluginRequest,
	"pool.config":         (*wording).namedChanges,
	"pool.routing":        (*wording).poolSwitch,
	"pool.upstream":       (*wording).poolSwitch,
	"pool.proxy":          (*wording).proxyAction,
	"flag.exposure":       (*wording).exposures,

	residency.KindRegionSet:    (*wording).regionChange,
	residency.KindRegionDelete: (*wording).regionDeletion,
	residency.KindException:    (*wording).exceptionChange,
	residency.KindFlow:         (*wording).flows,
	residency.KindTotalFlows:   (*wording).flows,
	residency.KindGap:          (*wording).gaps,
	residency.KindTotalGaps:    (*wording).gaps,
}

// takeFlag returns the name of the flag or segment, and corrects the title for a segment.
func (w *wording) takeFlag() (name string, isSegment bool) {
	name, isSegment = strings.CutPrefix(w.take("flag"), flagrule.SegmentPrefix)
	if isSegment {
		w.Title = strings.Replace(w.Title, "Flag", "Segment", 1)
	}
	return name, isSegment
}

func (w *wording) flagDeletion() { w.Summary, _ = w.takeFlag() }

func (w *wording) flagChange() {
	changed, state := w.takeList("changed"), choose(w.take("disabled") == "true", "disabled", "enabled")
	percent := w.take("rollout_percent")
	switch action := w.take("action"); {
	case action == "create":
		w.Title = "Flag created"
	case action == "revert":
		w.Title = "Flag reverted"
	case slices.Equal(changed, []string{"disabled"}):
		w.Title = "Flag " + state
	}
	name, isSegment := w.takeFlag()
	if isSegment {
		w.take("type")
	}
	var clauses []string
	for _, part := range changed {
		switch part {
		case "disabled":
			clauses = append(clauses, "now "+state)
		case "rollout_percent":
			clauses = append(clauses, fmt.Sprintf("percentage from %s%% to %s%%", w.take("previous_percent"), percent))
		case "rollout_variant", "default_variant":
			clauses = append(clauses, strings.ToLower(factName(part))+" is now "+cmp.Or(w.take(part), "unset"))
		case "server_only":
			clauses = append(clauses, choose(w.take(part) == "true", "now server-only", "no longer server-only"))
		default:
			clauses = append(clauses, part+" changed")
		}
	}
	if !isSegment && !slices.Contains(changed, "disabled") {
		clauses = append(clauses, choose(changed == nil, state, "still "+state))
	}
	if percent != "" && percent != "0" && !slices.Contains(changed, "rollout_percent") {
		w.rest["percentage"] = percent + "%"
	}
	w.Summary = name
	if clauses != nil {
		w.Summary += ": " + strings.Join(clauses, "; ")
	}
}

// policyChange relies on the entry having every setting that differs from its default.
func (w *wording) policyChange() {
	var clauses []string
	for _, part := range w.takeList("changed") {
		clause := asWords(part) + " changed"
		switch part {
		case "residency":
			clause = "allowed regions are now " + cmp.Or(spaced(w.take("allowed_regions")), "any")
		case "cross_boundary":
			clause = "calls across boundaries are now " + choose(w.take(part) == "true", "allowed", "forbidden")
		case "strategy", "probe":
			clause = part + " is now " + cmp.Or(w.take(part), "the default")
		case "balanced":
			strategy := w.take("strategy")
			clause = choose(strategy == "default", "connections are no longer balanced", "connections are now balanced by "+strategy)
		case "open_paths":
			clause = "open paths are now " + cmp.Or(spaced(w.take(part)), "none")
		case "reporters":
			clause = "reporters are now " + cmp.Or(spaced(w.take(part)), "the default")
		case "audit_per_batch", "hold_new_variants", "primary_by_probe":
			clause = asWords(part) + " is now " + choose(w.take(part) == "true", "on", "off")
		case "last_resort":
			clause = "last resort is now " + choose(w.take(part) == "false", "off", "on")
		case "upstream_timeout":
			ms := w.take("upstream_timeout_ms")
			clause = "upstream timeout is now " + choose(ms == "", "the default", ms+" ms")
		}
		clauses = append(clauses, clause)
	}
	w.say(clauses...)
	w.Summary = capitalize(w.Summary)
}

func (w *wording) plaintextChange() {
	w.Title = choose(w.take("allowed") == "true", "Plaintext allowed", "Plaintext forbidden")
	if w.take("ports") == "closed" {
		w.Title = "Plaintext refused on mTLS ports"
	}
}

func (w *wording) namedChanges() {
	if changed := w.take("changed"); changed != "" {
		w.Summary = "Changed " + spaced(changed)
	}
}

func (w *wording) serviceDeletion() {
	if w.take("complete") == "false" {
		w.Title, w.Summary = "Service partly deleted", "Some of its records remain"
	}
}

func (w *wording) deploymentEnd() {
	if state := w.take("state"); state != "" {
		w.Title += ": " + strings.ToLower(asWords(state))
	}
}

// transition leaves the figures to the entry's detail, since the reason has those that decided.
func (w *wording) transition() {
	deferred := w.rest["deferred"] != ""
	if deferred {
		w.Title = choose(w.rest["deferred"] == "ABORTED", "Abort deferred", "Rollback deferred")
	}
	reason, from, to := w.rest["reason"], w.rest["from_percent"], w.rest["percent"]
	if reason == "" {
		return
	}
	moved := from != "" && from != to && !deferred // a deferred rollback changes only the weights
	w.Summary = reason
	if w.kind == "rollout.step" {
		w.Summary = "Moved to " + to + "%: " + reason
	} else if moved {
		w.say(reason, fmt.Sprintf("the canary went from %s%% to %s%% of the traffic", from, to))
	}
	clear(w.rest)
}

// pluginRequest marks an operator's entry, which is written before the host acts on it.
func (w *wording) pluginRequest() {
	if !strings.HasPrefix(w.actor, "host:") {
		w.Title = capitalize(asWords(w.kind)) + " requested"
	}
}

func (w *wording) poolSwitch() {
	w.Summary = w.take("name") + " is " + choose(w.take("enabled") == "true", "enabled", "disabled")
}

func (w *wording) proxyAction() {
	if action := w.take("action"); action != "" {
		w.Summary = capitalize(strings.ToLower(asWords(action))) + " " + w.take("proxy_id")
	}
}

func (w *wording) regionChange() {
	region, created := w.take("region"), w.take("created") == "true"
	change := func(key string) string {
		before, after := cmp.Or(spaced(w.take("previous_"+key)), "none"), cmp.Or(spaced(w.take(key)), "none")
		switch {
		case created:
			return key + " " + after
		case before == after:
			return ""
		}
		return key + " from " + before + " to " + after
	}
	if created {
		w.Title = "Region created"
	}
	w.say(change("boundary"), change("networks"))
	w.Summary = region + ": " + cmp.Or(w.Summary, "no change of its boundary or networks")
}

func (w *wording) regionDeletion() { w.Summary = w.take("region") }

func (w *wording) exceptionChange() {
	granted := w.take("granted") == "true"
	w.Title = choose(granted, "Boundary exception granted", "Boundary exception ended")
	w.Summary = "Calls to " + w.take("service") + choose(granted, " may", " may no longer") + " cross boundaries"
}
