package buildinfo

import (
	"runtime/debug"
	"testing"
)

func TestOnlyACleanTagIsARelease(t *testing.T) {
	const commit = "20260102020405-0123456789ab"
	for stamped, want := range map[string]string{
		"(devel)":                       "",
		"v1.2.3":                        "v1.2.3",
		"v1.2.3-rc.1":                   "v1.2.3-rc.1",
		"v1.2.3+dirty":                  development + "+dirty",
		"v0.0.0-" + commit:              development + "." + commit,
		"v0.2.1-0." + commit + "+dirty": development + "." + commit + "+dirty",
	} {
		dodona, other := debug.Module{Path: module, Version: stamped}, debug.Module{Path: module + "-fork", Version: "v9.0.0"}
		if got := recorded(&debug.BuildInfo{Main: dodona}); got != want {
			t.Errorf("%s: got %q, want %q", stamped, got, want)
		}
		embedded := &debug.BuildInfo{Main: other, Deps: []*debug.Module{&dodona}}
		if got := recorded(embedded); got != want {
			t.Errorf("%s as a dependency: got %q, want %q", stamped, got, want)
		}
		dodona.Replace = &debug.Module{Path: "../dodona"}
		if got := recorded(embedded); got != "" {
			t.Errorf("%s replaced: got %q, want no version", stamped, got)
		}
	}
}
