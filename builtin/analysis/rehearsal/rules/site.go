package rules

import (
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
)

// A Site is what the pages that work have shown about all pages. The zero value knows nothing.
type Site struct {
	// MayHaveFrontServer is set in a rollout, whose endpoints need not serve their own static files.
	MayHaveFrontServer bool
	// The first page has the menu and the footer of the others.
	Layout      markup.Text
	LayoutLinks map[string]bool

	tolerated       map[string]bool // the files and exceptions that were no difference on another page
	missing, served map[string]bool // top directories with such a file, and with a working one
}

// NewSite returns a Site that can learn.
func NewSite(mayHaveFrontServer bool) Site {
	return Site{MayHaveFrontServer: mayHaveFrontServer, tolerated: map[string]bool{}, missing: map[string]bool{}, served: map[string]bool{}}
}

// LearnFiles records those of a page that works. Its broken ones count only if it was compared with
// stable: they never worked, or their loss is accepted.
func (s Site) LearnFiles(canary *fetch.View, wasCompared bool) {
	for _, f := range canary.CheckedFiles() {
		top := discover.TopDirectory(f.Path)
		switch {
		case !f.IsBroken():
			s.served[top] = true
		case wasCompared:
			s.tolerated[f.Path], s.missing[top] = true, true
		}
	}
}

// AcceptExceptions extends the acceptance of a page's exceptions to the other pages that throw them.
func (s Site) AcceptExceptions(canary *fetch.Rendering) {
	for _, exception := range canary.AllExceptions() {
		s.tolerated[fetch.SignatureOf(exception)] = true
	}
}

// Tolerates reports whether the failure of a file was no difference on another page.
func (s Site) Tolerates(path string) bool { return s.tolerated[path] }

// IsServedElsewhere reports whether a server in front of both variants seems to provide a file: its
// top directory has a tolerated file, and no working one.
func (s Site) IsServedElsewhere(path string) bool {
	top := discover.TopDirectory(path)
	return s.missing[top] && !s.served[top]
}

// mustServe reports whether a file is known to be the canary's own, although stable does not have it.
func (s Site) mustServe(path string) bool {
	isInRoot := strings.Count(path, "/") == 1
	return !s.MayHaveFrontServer || isInRoot || s.served[discover.TopDirectory(path)]
}
