package report

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func changeOf(p Pair) Change {
	c := NewChanges()
	c.Compare("/", "", p, func() Pair { return p })
	return append(c.List(), Change{})[0]
}

// pairOf takes lines that are separated by commas.
func pairOf(stable, canary string) Pair {
	return Pair{Stable: strings.Split(stable, ","), Canary: strings.Split(canary, ",")}
}

func diffOf(c Change) string {
	var lines []string
	for _, d := range c.Details {
		lines = append(lines, d.String())
	}
	for _, line := range c.Diff {
		lines = append(lines, strings.TrimSpace(string(line.Op)+line.Text))
	}
	return strings.Join(lines, ",")
}

func TestChangedLinesAreShownAlthoughTheyOccurElsewhere(t *testing.T) {
	for _, c := range []struct{ stable, canary, want string }{
		{"Basic,$9,Pro,$49", "Basic,$49,Pro,$9", "Basic,-$9,+$49,Pro,-$49,+$9"},
		{"Rye,In stock,Oat,In stock,Bun,In stock,Pie,Sold out", "Rye,Sold out,Oat,In stock,Bun,Sold out,Pie,Sold out", "Rye,-In stock,+Sold out,Bun,-In stock,+Sold out"},
		{"Table,yes,no,yes,no,yes,no", "Table,no,no,yes,no,yes,yes", "Table,-yes,+no,-no,+yes"},
		{"Rye,Price,$1,Oat,Price,$2", "Rye,Price,$1,Oat,Price,$3", "Oat,-$2,+$3"},
		{"a,Buy,b,End,Buy", "c,Buy,d,e,End,Buy", "-a,+c,-b,+d,+e"},
		{"a,b", "a,b,b", "b,+b"},
		{"a,b", "a,b", ""},
		{"a", "a,A sentence of this length requires no context.", "+A sentence of this length requires no context."},
	} {
		if got := diffOf(changeOf(pairOf(c.stable, c.canary))); got != c.want {
			t.Errorf("%s to %s: got %s, want %s", c.stable, c.canary, got, c.want)
		}
	}
}

func TestHunksTurnTheOldTextIntoTheNewOne(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		distinct := 1 + random.IntN(60)
		line := func() string {
			return []string{"", "@@ ", "-", "+\n"}[random.IntN(4)] + fmt.Sprint(random.IntN(distinct))
		}
		var before, after []string
		for range random.IntN(60) {
			before = append(before, line())
			if random.IntN(8) > 0 {
				after = append(after, before[len(before)-1])
			}
			if random.IntN(8) == 0 {
				after = append(after, line())
			}
		}
		var patched []string
		done := 0
		for _, h := range diffLines(before, after) {
			patched = slices.Concat(patched, before[done:h.oldFrom], after[h.newFrom:h.newTo])
			done = h.oldTo
		}
		if patched = append(patched, before[done:]...); !slices.Equal(patched, after) {
			t.Fatalf("the hunks turn %q into %q, want %q", before, patched, after)
		}
	}
}

func TestManyScatteredChangesAreCountedExactly(t *testing.T) {
	var p Pair
	for i := range 10_000 {
		p.Stable = append(p.Stable, fmt.Sprint("line ", i))
		if i%10 > 0 {
			p.Canary = append(p.Canary, p.Stable[i])
		}
	}
	if got := changeOf(p); len(got.Lost) != maxChangedLines || len(got.Added) > 0 || got.Omitted != 1000-maxChangedLines {
		t.Errorf("got %d lost, %d added and %d omitted lines", len(got.Lost), len(got.Added), got.Omitted)
	}
}

func TestLongLineIsShownAroundItsChange(t *testing.T) {
	text := strings.Repeat("größer ", 300)
	got := changeOf(Pair{Stable: []string{text + "old " + text}, Canary: []string{text + "new " + text}}).Added[0]
	if !strings.Contains(got, "größer new größer") || len(got) > 2*maxLineLength || !utf8.ValidString(got) {
		t.Errorf("got %q", got)
	}
}

func TestEveryChangeOfALongLineIsShown(t *testing.T) {
	filler := strings.Repeat("This sentence stays. ", 20)
	load := func(time string) Pair {
		return Pair{
			Stable: []string{"Turn left. " + filler + "Stop here! " + filler, filler + time + "0. " + filler},
			Canary: []string{"Turn right. " + filler + "Stop there! " + filler, filler + time + "1. " + filler},
		}
	}
	c := NewChanges()
	c.Compare("/", "", load("12:00"), func() Pair { return load("12:01") })
	if got := diffOf(c.List()[0]); got != "-Turn left.,+Turn right.,-Stop here!,+Stop there!" {
		t.Errorf("got %s", got)
	}
}

func TestTruncatedLinesAreNoChange(t *testing.T) {
	p := pairOf("a,b,c,d", "new,a,b,c")
	p.Partial = true
	if got := diffOf(changeOf(p)); got != "+new" {
		t.Errorf("got %s", got)
	}
}

func TestChangesOutsideTheText(t *testing.T) {
	links := func(pairs ...string) (m Meta) {
		for pair := range slices.Chunk(pairs, 2) {
			m.Links = append(m.Links, Link{pair[0], pair[1]})
		}
		return m
	}
	for _, c := range []struct {
		stable, canary Meta
		canaryText     string
		want           string
	}{
		{Meta{Title: "Shop"}, Meta{Title: "undefined"}, "Docs", "title: Shop → undefined"},
		{Meta{}, Meta{NoIndex: true}, "Docs", "noindex is new, so search engines will drop the page"},
		{Meta{NoIndex: true}, Meta{}, "Docs", "noindex is gone, so search engines may list the page"},
		{links("Docs", "/b/"), links("Docs", ""), "Docs", `link "Docs": /b/ → (empty)`},
		{links("Docs", "/a", "Docs", "/b"), links("Docs", "/a", "Docs", "/a"), "Docs", `link "Docs": /b → /a`},
		{links("Do", "/a", "cs", "/b"), links("Do", "/b", "cs", "/a"), "Docs", `link "Do": /a → /b,link "cs": /b → /a`},
		{links("Do", "http://a/", "cs", "/a"), links("Do", "https://a/", "cs", "/b"), "Docs", `link "cs": /a → /b,link "Do": http://a/ → https://a/`},
		{links("Docs", "/b/"), links(), "Docs", `link "Docs": /b/ → (no link)`},
		{links(), links("", "/cart"), "Docs", "link without text: (no link) → /cart"},
		{links("Docs", "/b/"), links("Manual", "/b/"), "Manual", "-Docs,+Manual"},
		{links("Docs", "/b/"), links("Docs", "/b/", "News", "/news"), "Docs,News", "Docs,+News"},
	} {
		p := pairOf("Docs", c.canaryText)
		p.StableMeta, p.CanaryMeta = c.stable, c.canary
		if got := diffOf(changeOf(p)); got != c.want {
			t.Errorf("%v to %v: got %s, want %s", c.stable, c.canary, got, c.want)
		}
	}
}

func TestWhatChangesByItselfIsLeftOut(t *testing.T) {
	load := func(time, stableOrder, canaryOrder string) Pair {
		p := pairOf(time+",Offers,"+stableOrder+",Basic,$9,Pro,$49", time+"1,Offers,"+canaryOrder+",Basic,$49,Pro,$9")
		p.StableMeta = Meta{Title: time, Links: []Link{{"Share", "/?" + time}}}
		p.CanaryMeta = Meta{Title: time + "1", Links: []Link{{"Share", "/?1" + time}}}
		return p
	}
	c := NewChanges()
	c.Compare("/", "", load("12:00", "a,b,c", "c,a,b"), func() Pair { return load("12:01", "b,c,a", "c,a,b") })
	if got := diffOf(c.List()[0]); got != "Basic,-$9,+$49,Pro,-$49,+$9" {
		t.Errorf("got %s", got)
	}
}

func TestSharedChangesAreListedOnce(t *testing.T) {
	c := NewChanges()
	reloads := 0
	compare := func(name string, p Pair) {
		c.Compare(name, "", p, func() Pair {
			reloads++
			return p
		})
	}
	compare("/stock", pairOf("a,yes,b,yes,c,yes", "a,no,b,no,c,no"))
	for _, name := range []string{"/a", "/b", "/c"} {
		p := pairOf(name+",v1", name+",v2")
		p.CanaryMeta.NoIndex = true
		compare(name, p)
	}
	var got []string
	for _, change := range c.List() {
		got = append(got, fmt.Sprint(change.Pages, " ", diffOf(change)))
	}
	want := []string{"[/a /b /c] noindex is new, so search engines will drop the page,-v1,+v2", "[/stock] a,-yes,+no,b,-yes,+no,c,-yes,+no"}
	if !slices.Equal(got, want) || reloads != 2 {
		t.Errorf("got %q after %d reloads", got, reloads)
	}
}

func TestPlaceIsThatOfThePagesOwnChange(t *testing.T) {
	c := NewChanges()
	for name, p := range map[string]Pair{
		"/a": pairOf("v1,Rye,In stock,Oat,In stock", "v2,Rye,In stock,Oat,Sold out"),
		"/b": pairOf("v1,Pie", "v2,Pie,Cake"),
		"/c": pairOf("v1", "v2"),
	} {
		c.Compare(name, "", p, func() Pair { return p })
	}
	want := []Place{
		{[]string{"Oat", "In stock"}, []string{"Oat", "Sold out"}},
		{[]string{"Pie"}, []string{"Pie", "Cake"}},
		{[]string{"v1"}, []string{"v2"}},
	}
	for i, change := range c.List() {
		if !reflect.DeepEqual(change.Place, want[i]) {
			t.Errorf("%s: got %q, want %q", change.Pages, change.Place, want[i])
		}
	}
}
