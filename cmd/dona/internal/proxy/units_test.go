package proxy

import (
	"net/http"
	"testing"
)

func TestAnIDThatSeveralUnitsShareIdentifiesNone(t *testing.T) {
	var units Units
	header := http.Header{requestIDHeader: {"chosen-by-a-client"}}
	expect := func(want string) {
		t.Helper()
		if got := units.request(&http.Request{Header: header}).Unit; got != want {
			t.Errorf("a call has the unit %q, want %q", got, want)
		}
	}
	first := units.begin(header, "ann")
	parallel := units.begin(header, "ann")
	expect("ann")
	anonymous := units.begin(header, "")
	expect("")
	units.end(first)
	units.end(parallel)
	expect("")
	units.end(anonymous)
	if len(units.inFlight) > 0 {
		t.Errorf("ended requests are remembered: %v", units.inFlight)
	}
	defer units.end(units.begin(header, "bob"))
	expect("bob")
}
