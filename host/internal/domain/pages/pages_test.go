package pages

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const site = "https://example.com"

var today = time.Unix(1e9, 0)

// listAfter returns the URLs of a rehearsal after the edits.
func listAfter(t *testing.T, spec *donav1.StartRolloutRequest, edits ...func(store.Tx) error) (urls []string) {
	t.Helper()
	s := embedded.OpenMemory(embedded.Options{})
	defer func() { _ = s.Close() }()
	edits = append(edits, func(tx store.Tx) error {
		list, err := List(tx, "web", spec)
		for _, p := range list {
			urls = append(urls, p.Url)
		}
		return err
	})
	for _, edit := range edits {
		if err := s.Update(t.Context(), store.Soft, edit); err != nil {
			t.Fatal(err)
		}
	}
	return urls
}

func visit(url string, visits uint64, at time.Time) func(store.Tx) error {
	return func(tx store.Tx) error {
		return Remember(tx, "web", []*donav1.Page{{Url: url, Visits: visits, MediaType: "text/html"}}, at)
	}
}

func TestList(t *testing.T) {
	listed := &donav1.StartRolloutRequest{RehearsePaths: []string{"/search?q=a", "/jobs/1"}, RehearseExclude: []string{"/jobs"}}
	register := func(tx store.Tx) error { return SetSite(tx, "web", site) }
	unsafe := func(tx store.Tx) error {
		return Remember(tx, "web", []*donav1.Page{
			nil, {Url: site + "/logout"}, {Url: site + "/a?b"}, {Url: "/a"}, {Url: site + "/a", MediaType: "a\r\nb"}, {Url: site + "/a", CorsOrigin: "\n"},
		}, today)
	}
	for name, c := range map[string]struct {
		spec  *donav1.StartRolloutRequest
		edits []func(store.Tx) error
		want  []string
	}{
		"nothing known": {want: []string{"/"}},
		"invalid pages": {edits: []func(store.Tx) error{unsafe}, want: []string{"/"}},
		"listed first": {listed, []func(store.Tx) error{visit(site+"/a", 2, today), visit(site+"/jobs", 9, today), visit("http://other/b", 3, today)},
			[]string{site + "/search?q=a", site + "/", "http://other/b", site + "/a"}},
		"registered site": {nil, []func(store.Tx) error{register, visit("http://other/", 3, today)}, []string{site + "/", "http://other/"}},
		"old visits": {nil, []func(store.Tx) error{visit(site+"/old", 100, today), visit(site+"/new", 2, today.Add(10*halfLife))},
			[]string{site + "/", site + "/new", site + "/old"}},
	} {
		if got := listAfter(t, c.spec, c.edits...); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestListIsBoundedAndPrefersDifferentRoutes(t *testing.T) {
	var edits []func(store.Tx) error
	for i := range 250 {
		edits = append(edits, visit(fmt.Sprint(site, "/orders/", i), 100, today))
	}
	if got := listAfter(t, nil, edits...); len(got) != 1+maxOfRoute {
		t.Errorf("one route has %d pages", len(got)-1)
	}
	for i := range 250 {
		edits = append(edits, visit(fmt.Sprintf("%s/p%c%c", site, 'a'+i%26, 'a'+i/26), 2, today))
	}
	got := listAfter(t, nil, edits...)
	if len(got) != 1+maxPages || slices.Contains(got, site+"/orders/1") {
		t.Errorf("got %d pages: %q", len(got), got)
	}
}
