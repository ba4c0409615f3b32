package apply

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// keepRules adds to desired the stored restrictions that the document omits, so that a forgotten
// line or an old file releases no caller. Only prune with release_callers removes them.
func (p *plan) keepRules(stored, desired *spec) {
	if p.prune && p.request.ReleaseCallers {
		p.pruneSharing(stored, desired)
		return
	}
	var kept []string
	if desired.residency == nil && stored.residency != nil {
		desired.residency, kept = stored.residency, append(kept, "policy.residency")
	}
	switch {
	case stored.sharing == nil:
	case desired.sharing == nil:
		desired.sharing, kept = stored.sharing, append(kept, "sharing")
	case p.omitsRegions(stored.sharing.AllowedRegions, desired.sharing.AllowedRegions, "sharing"):
		desired.sharing = proto.CloneOf(desired.sharing)
		desired.sharing.AllowedRegions, kept = stored.sharing.AllowedRegions, append(kept, "sharing.allowed_regions")
	}
	desired.ingress = slices.Clone(desired.ingress)
	for _, old := range stored.ingress {
		path := "ingress." + old.Host + old.PathPrefix
		i := slices.IndexFunc(desired.ingress, func(r *donav1.Ingress) bool { return r.GetHost() == old.Host && r.GetPathPrefix() == old.PathPrefix })
		switch {
		case i < 0 && len(old.AllowedRegions) > 0: // a wider rule could get its requests
			desired.ingress, kept = append(desired.ingress, old), append(kept, path)
		case i >= 0 && p.omitsRegions(old.AllowedRegions, desired.ingress[i].AllowedRegions, "ingress", strconv.Itoa(i)):
			desired.ingress[i], kept = old, append(kept, path+".allowed_regions")
		}
	}
	if len(kept) > 0 {
		p.warn("not in the file, and kept without --prune --release-callers: %s", summarize(kept))
	}
}

// pruneSharing handles a TCP service whose file has no sharing rule. Deleting that rule releases no
// caller, but cuts off all of them.
func (p *plan) pruneSharing(stored, desired *spec) {
	access := p.base.access
	switch {
	case !access.TCP || stored.sharing == nil || desired.sharing != nil:
	case access.ByAdmin():
		p.warn("%s is a TCP service, so no other service may call it once its sharing rule is deleted", access.Service)
	default: // no file can have had the rule
		desired.sharing = stored.sharing
		p.warn("not in the file, and kept because the upgrade derived it from the running callers: sharing; add it to the file")
	}
}

// omitsRegions reports whether the setting at keys drops a list of regions without writing [].
func (p *plan) omitsRegions(stored, desired []string, keys ...string) (omits bool) {
	if len(stored) == 0 || len(desired) > 0 {
		return false
	}
	p.doc.inspect(false, func(root strict.Value) { omits = !has(locate(root, keys...), "allowed_regions") })
	return omits
}
