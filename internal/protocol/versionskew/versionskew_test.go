package versionskew

import "testing"

func TestWindow(t *testing.T) {
	const host = "0.12.3-dev.20270102030405-0123456789ab+dirty"
	for version, want := range map[string]struct{ client, peer Skew }{
		host:                    {Supported, Supported},
		"v0.12.0":               {Supported, Supported},
		"0.12.9":                {Supported, Supported},
		"v0.11.0-dev":           {Supported, Supported},
		"v0.10.7":               {TooOld, TooOld},
		"0.2.0":                 {TooOld, TooOld},
		"v0.13.0-rc.1":          {TooNew, Supported},
		"v0.14.0":               {TooNew, TooNew},
		"v0.120.0":              {TooNew, TooNew},
		"v1.12.0":               {TooNew, TooNew},
		"latest":                {TooOld, TooOld},
		"0":                     {TooOld, TooOld},
		"0.-1.0":                {TooOld, TooOld},
		"0.99999999999999999.0": {TooOld, TooOld},
	} {
		if got := OfClient(version, host); got != want.client {
			t.Errorf("client %s: got %d, want %d", version, got, want.client)
		}
		if got := OfPeer(version, host); got != want.peer {
			t.Errorf("peer %s: got %d, want %d", version, got, want.peer)
		}
	}
	if got := OfClient("0.12.0", "1.12.0"); got != TooOld {
		t.Errorf("an earlier major version: got %d", got)
	}
}
