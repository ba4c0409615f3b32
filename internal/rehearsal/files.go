package rehearsal

import (
	"fmt"
	"net/url"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// A file is a resource of a page, with names that are the same for both variants.
type file struct {
	browser.Resource
	name    string // without the query
	route   string // also without IDs, hashes and the port
	foreign bool   // it is on another site, but not on the visitor's own machine
}

func newFile(page *url.URL, r browser.Resource) file {
	f := file{Resource: r, name: assetName(page, r.URL), route: discover.Route(r.URL)}
	if classify.SameHost(page, r.URL) {
		return f
	}
	f.route = r.URL.Hostname() + f.route
	if f.foreign = !classify.IsLocal(r.URL); !f.foreign {
		f.Problem = onOwnMachine
	}
	return f
}

func (f file) isBroken() bool { return f.Problem != "" }

func (f file) describe() string { return fmt.Sprintf("loads %.120s, which %s", f.name, f.Problem) }

// tally counts the distinct files that match. A call that failed and was repeated with success works.
func tally(files []file, matches func(file) bool) (working, broken int) {
	works := map[string]bool{}
	for _, f := range files {
		if matches(f) {
			works[f.key()] = works[f.key()] || !f.isBroken()
		}
	}
	for _, ok := range works {
		if ok {
			working++
		}
	}
	return working, len(works) - working
}

func (f file) key() string { return fmt.Sprint(f.name, "?", classify.Query(f.URL.RawQuery)) }
