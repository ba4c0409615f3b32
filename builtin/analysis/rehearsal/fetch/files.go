package fetch

import (
	"fmt"
	"net/url"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A File is a resource of a page, with names that are the same for both variants.
type File struct {
	browser.Resource
	Name    string // without the query
	Route   string // also without IDs, hashes and the port
	Foreign bool   // it is on another site, but not on the visitor's own machine
}

// NewFile names a resource of a page.
func NewFile(page *url.URL, r browser.Resource) File {
	f := File{Resource: r, Name: assetName(page, r.URL), Route: discover.Route(r.URL)}
	if classify.SameHost(page, r.URL) {
		return f
	}
	f.Route = r.URL.Hostname() + f.Route
	if f.Foreign = !classify.IsLocal(r.URL); !f.Foreign {
		f.Problem = OnOwnMachine
	}
	return f
}

// IsBroken reports whether the browser could not use the file.
func (f File) IsBroken() bool { return f.Problem != "" }

// Describe continues "GET / on v2" for a broken file.
func (f File) Describe() string { return describeFile("loads", f.Name, f.Problem) }

func describeFile(verb, name, problem string) string {
	return fmt.Sprintf("%s %.120s, which %s", verb, name, problem)
}

// Tally counts the distinct files that match. A call that failed and was repeated with success works.
func Tally(files []File, matches func(File) bool) (working, broken int) {
	works := map[string]bool{}
	for _, f := range files {
		if matches(f) {
			works[f.Key()] = works[f.Key()] || !f.IsBroken()
		}
	}
	for _, ok := range works {
		if ok {
			working++
		}
	}
	return working, len(works) - working
}

// Key identifies a file across visits and variants.
func (f File) Key() string { return fmt.Sprint(f.Name, "?", classify.Query(f.URL.RawQuery)) }
