package apply

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// resolveTemplate applies the document's rollout section to the stored settings, or with prune to
// the defaults. It leaves p.rollout nil if there is no such section.
func (p *plan) resolveTemplate(stored *spec) {
	written, kept := limits.WrittenSettings(p.doc.rollout), keptSettings(stored.rollout)
	p.keepsChecks = !p.prune && !limits.Overrides(written, limits.ChecksField)
	if written == nil {
		return
	}
	// An export masks the secrets, and applying it must keep them.
	shown := limits.WrittenSettings(p.redacted(stored).rollout).GetAnalysis()
	if len(shown) > 0 && slices.EqualFunc(written.Analysis, shown, equal) {
		written.Analysis = kept.Analysis
		p.keepsChecks = true
	}
	if p.prune {
		kept = nil
	}
	p.rollout = limits.ResolveRollout(kept, written)
	if isOld(stored.rollout) && sameValues(stored.rollout, p.rollout) { // an upgrade is no drift
		p.rollout = stored.rollout
	}
	if !p.doc.onlyAccepts() { // such a section is not meant to describe the others
		p.noteKeptKeys(kept, written)
	}
	_ = p.doc.report(rollout.CheckPlan(p.rollout), "rollout") // it returns only rejections
}

// isOld reports whether a template was stored without a record of the written keys.
func isOld(template *donav1.StartRolloutRequest) bool {
	return template != nil && template.Overrides == nil
}

// keptSettings returns the written form of a stored template, without a gate that may only be the
// default of the release that stored it.
func keptSettings(template *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	oldDefault := limits.ThresholdGate
	if template.GetAuto() {
		oldDefault = limits.SequentialGate
	}
	kept := limits.WrittenSettings(template)
	if isOld(template) && template.Gate == oldDefault {
		limits.Omit(kept, limits.GateField)
	}
	return kept
}

func sameValues(old, next *donav1.StartRolloutRequest) bool {
	next = proto.CloneOf(next)
	next.Service = old.Service
	next.Overrides = nil
	return render(settingsCodec(limits.WrittenSettings(old))) == render(settingsCodec(limits.WrittenSettings(next)))
}

func (p *plan) noteKeptKeys(kept, written *donav1.StartRolloutRequest) {
	for _, s := range limits.ChosenSettings(kept) {
		if !limits.Overrides(written, s.Field) && limits.SameSetting(kept, p.rollout, s.Field) {
			p.kept = append(p.kept, "rollout."+s.Key)
		}
	}
	if len(kept.GetAnalysis()) > 0 && !limits.Overrides(written, limits.ChecksField) {
		p.kept = append(p.kept, "rollout.analysis")
	}
}

// authored returns the part of a step's request that the caller wrote, and must be allowed to.
// Turning on auto makes the stored checks run, so the caller must be allowed to use them.
func (p *plan) authored(request proto.Message) proto.Message {
	template, isTemplate := request.(*donav1.StartRolloutRequest)
	if !isTemplate || !p.keepsChecks || p.turnsOnAuto() {
		return request
	}
	template = proto.CloneOf(template)
	template.Analysis = nil
	if !limits.Overrides(p.doc.rollout, "explore_login") {
		template.ExploreLogin = nil // its check refers to a secret
	}
	return template
}

func (p *plan) turnsOnAuto() bool { return p.rollout.GetAuto() && !p.base.template.GetAuto() }

// checkStoredSecrets keeps a deployer from putting the literal secrets of stored checks to use with auto.
func (p *plan) checkStoredSecrets() {
	isDeployer := p.caller.Authorize != nil && !p.caller.Admin
	if isDeployer && p.turnsOnAuto() && !proto.Equal(p.usable(p.rollout), p.rollout) {
		p.doc.reportf([]string{"rollout", "auto"}, "requires the admin role, because a stored check has a secret")
	}
}

// template returns the settings of a new rollout.
func (p *plan) template(stored *spec) *donav1.StartRolloutRequest {
	if p.rollout == nil && p.prune {
		return limits.DefaultTemplate()
	}
	return p.usable(cmp.Or(p.rollout, stored.rollout, limits.DefaultTemplate()))
}

// usable masks the literal secrets of stored checks, which only an admin can use without supplying them.
func (p *plan) usable(template *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	if p.caller.Admin || !p.keepsChecks {
		return template
	}
	return p.redacted(&spec{rollout: template}).rollout
}
