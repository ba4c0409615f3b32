package visits

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestTwoClients(t *testing.T) {
	for name, c := range map[string]struct {
		clients []Client
		want    bool
	}{
		"one without cookies":    {[]Client{NewClient("", "a"), NewClient("", "a"), NewClient("", "a")}, false},
		"one that gets a cookie": {[]Client{NewClient("", "a"), NewClient("1", "a"), NewClient("", "a")}, false},
		"one that moves":         {[]Client{NewClient("", "a"), NewClient("1", "a"), NewClient("1", "b")}, false},
		"two addresses":          {[]Client{NewClient("", "a"), NewClient("", "b")}, true},
		"two at one address":     {[]Client{NewClient("", "a"), NewClient("1", "a"), NewClient("2", "a")}, true},
	} {
		var table Table
		for _, client := range c.clients {
			table.Add("/", client, true, false)
		}
		if table.Works("/") != c.want {
			t.Errorf("%s: got %t", name, !c.want)
		}
	}
}

func TestKeyThatUsuallyRedirects(t *testing.T) {
	var table Table
	for i := range 100 {
		table.Add("/return", NewClient("", strconv.Itoa(i)), i%5 == 4, i%5 != 4)
		if table.Works("/return") {
			t.Fatalf("it works after %d requests", i+1)
		}
	}
}

func TestReportsAreSpaced(t *testing.T) {
	var table Table
	var reported [][2]uint32
	start := time.Unix(1e9, 0)
	for minute := range 37 {
		table.Add("/", NewClient("", strconv.Itoa(minute%2+minute/36*2)), true, false)
		table.Report("/", start.Add(time.Duration(minute)*time.Minute), func(successes, addresses uint32) bool {
			reported = append(reported, [2]uint32{successes, addresses})
			return minute > 1
		})
	}
	// The first is rejected. The visits then double, ten minutes pass, and an address is new.
	if want := [][2]uint32{{2, 2}, {3, 2}, {3, 2}, {6, 2}, {10, 2}, {10, 2}, {5, 3}}; !slices.Equal(reported, want) {
		t.Errorf("got the visits and addresses %v, want %v", reported, want)
	}
}

func TestMillionPaths(t *testing.T) {
	var table Table
	first, second := NewClient("", "a"), NewClient("", "b")
	table.Add("/", first, true, false)
	for i := range 1_000_000 {
		table.Add("/"+strconv.Itoa(i), first, true, false)
		if i%1000 == 0 {
			table.Add("/", second, true, false)
		}
	}
	if n := len(table.current) + len(table.previous); n > 2*generationSize || !table.Works("/") {
		t.Errorf("%d entries; the popular page works: %t", n, table.Works("/"))
	}
}
