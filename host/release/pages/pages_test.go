package pages

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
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

func TestAVisitorCannotRegisterTheSite(t *testing.T) {
	register := func(tx store.Tx) error { return SetSite(tx, "web", site+"/shop") }
	expect := func(want string) func(store.Tx) error {
		return func(tx store.Tx) error {
			got, err := RegisteredOrigin(tx, "web")
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			return err
		}
	}
	listAfter(t, nil, visit("http://other/", 3, today), expect(""), register, expect(site))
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

// stored writes pages as any release may have, without validation.
func stored(registered string, pages ...*donav1.Page) func(store.Tx) error {
	record := &statev1.RememberedPages{SiteUrl: registered}
	for _, p := range pages {
		record.Pages = append(record.Pages, &statev1.RememberedPage{Page: p, ReportedUnix: today.Unix()})
	}
	return func(tx store.Tx) error { return store.Save(tx, Key("web"), record) }
}

func seen(url string, visits uint64, addresses uint32) *donav1.Page {
	return &donav1.Page{Url: url, Visits: visits, Addresses: addresses}
}

func TestNamesThatAReleaseMustServe(t *testing.T) {
	const a, b, ip = "http://a/", "http://b/", "http://192.0.2.7/"
	for name, c := range map[string]struct {
		record       func(store.Tx) error
		listed, want []string
	}{
		"scanners use the IP address": {stored("", seen(ip, 90, 8), seen(a, 9, 2)), nil, []string{a}},
		"beside a registered name":    {stored(a, seen(ip, 90, 8), seen(b, 9, 2)), nil, []string{a}},
		"a busy stranger":             {stored("", seen(b+"x", 900, 1), seen(a, 9, 2)), nil, []string{a, a + "x"}},
		"one user":                    {stored("", seen(ip, 1, 1), seen(a, 1, 1)), nil, []string{a}},
		"one user and a stranger":     {stored("", seen(b, 1, 1), seen(a, 4, 1)), nil, []string{a}},
		"a site without a name":       {stored("", seen(b, 1, 1), seen(ip, 9, 3)), nil, []string{ip}},
		"two names":                   {stored("", seen(a, 90, 8), seen(b, 2, 2)), nil, []string{a, b}},
		"two names and one address":   {stored("", seen(a, 9, 1), seen(b+"x", 2, 1)), nil, []string{a, b + "x"}},
		"one of two is registered":    {stored(a, seen(a, 90, 8), seen(b, 20, 4)), nil, []string{a, b}},
		"the other is listed":         {stored(a, seen(b+"x", 2, 1)), []string{b}, []string{b, a, b + "x"}},
		"only listed names":           {stored(""), []string{"/x", a + "y", b}, []string{a + "x", a + "y", b, a}},
		"a listed and a visited name": {stored("", seen(a, 9, 2)), []string{b, "/x"}, []string{b, a + "x", a}},
		"no counts of addresses": {stored("", seen(a+".env", 9, 0), seen(a+"x", 5, 0), seen(b+"y", 2, 0), seen("http://c/", 1, 0), seen(ip, 1, 0)),
			nil, []string{a, a + "x", b + "y"}},
	} {
		if got := listAfter(t, &donav1.StartRolloutRequest{RehearsePaths: c.listed}, c.record); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAddressesOutrankVisits(t *testing.T) {
	report := func(tx store.Tx) error {
		restarted := seen(site+"/cart", 2, 1)
		return Remember(tx, "web", []*donav1.Page{seen(site+"/invented", 900, 1), seen(site+"/cart", 3, 3), restarted}, today)
	}
	got := listAfter(t, nil, visit(site+"/expired", 1000, today.Add(-lifetime-time.Hour)), visit(site+"/uncounted", 2, today), report)
	if want := []string{site + "/", site + "/cart", site + "/uncounted", site + "/invented"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestListedPagesAreMarked(t *testing.T) {
	var listed []bool
	listAfter(t, nil, visit(site+"/a", 2, today), visit(site+"/b", 2, today), func(tx store.Tx) error {
		list, err := List(tx, "web", &donav1.StartRolloutRequest{RehearsePaths: []string{"/a", "/.hidden"}})
		for _, p := range list {
			listed = append(listed, p.Listed)
		}
		return err
	})
	if want := []bool{true, true, true, false}; !slices.Equal(listed, want) {
		t.Errorf("got %v, want %v", listed, want)
	}
}
