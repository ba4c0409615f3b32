package rehearsal

import (
	"fmt"
	"slices"
	"testing"
)

func TestManyDifferencesBecomeAPrefix(t *testing.T) {
	before, after := site{}, site{"/account": status(401)}
	paths := []string{"/account", "/docs/new"}
	for letter := 'a'; letter <= 'a'+maxNamed; letter++ {
		paths = append(paths, fmt.Sprintf("/docs/old/%c", letter))
	}
	for _, path := range paths {
		before[path] = shop(nil)["/"]
	}
	found := func() []string {
		reply := (&trial{stable: shop(before), canary: shop(after), morePages: paths}).run(t)
		return slices.Sorted(slices.Values(AllDifferences(reply.Evidence)))
	}
	after["/docs/new"] = before["/docs/new"]
	if got, want := found(), []string{"denied:GET /account", "not-found:GET /docs/old/**"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	paths = append(paths, "/docs/old/kept")
	before["/docs/old/kept"], after["/docs/old/kept"] = before["/docs/new"], before["/docs/new"]
	if got := found(); len(got) != maxNamed+2 {
		t.Errorf("with a page that still works: got %q", got)
	}
}
