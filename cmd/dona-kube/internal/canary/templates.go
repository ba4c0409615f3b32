package canary

import (
	"cmp"
	"slices"
)

const (
	// templatesPrefix and a Deployment's UID name the annotation of the ConfigMap that lists its
	// stable templates by hash, oldest first. They outlive their ReplicaSets, which revisionHistoryLimit may delete.
	templatesPrefix = "stable-templates.dodona/"
	// maxEarlierTemplates is how far back a return is recognized without a ReplicaSet. Helm keeps
	// as many revisions by default.
	maxEarlierTemplates = 10
	templateIDLength    = 16
)

// template is the same for ReplicaSets that differ only by a restart.
func (r replicaSet) template() string {
	fingerprint := r.Annotations[fingerprintKey]
	return fingerprint[:min(len(fingerprint), templateIDLength)]
}

// stableTemplates lists the templates to which the Deployment can return without a canary, oldest
// first. A return removes the later ones: they were undone, and require a canary again.
func (w workload) stableTemplates() []string {
	templates := slices.Clone(w.savedTemplates)
	stable := slices.DeleteFunc(slices.Clone(w.replicaSets), func(r replicaSet) bool { return !r.stable() })
	if len(stable) == 0 {
		return templates
	}
	newest := stable[0].template()
	slices.SortStableFunc(stable, func(a, b replicaSet) int { return cmp.Compare(a.firstRevision(), b.firstRevision()) })
	for _, r := range stable {
		if !slices.Contains(templates, r.template()) {
			templates = append(templates, r.template())
		}
	}
	templates = templates[:slices.Index(templates, newest)+1]
	old := max(0, len(templates)-1-maxEarlierTemplates)
	kept := slices.DeleteFunc(slices.Clone(templates[:old]), func(template string) bool {
		return !slices.ContainsFunc(stable, func(r replicaSet) bool { return r.template() == template })
	})
	return append(kept, templates[old:]...)
}

// earlierStable lists the stable ReplicaSets other than the current one, newest first. One
// that was undone is left out once it is empty.
func (w workload) earlierStable() (stable []replicaSet) {
	templates := w.stableTemplates()
	for _, r := range w.replicaSets[1:] {
		if r.stable() && (r.size() > 0 || slices.Contains(templates, r.template())) {
			stable = append(stable, r)
		}
	}
	return stable
}
