package registercmd

import (
	"path/filepath"
	"testing"
)

func TestARestartWithoutHostsKeepsItsAddress(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "identity")
	const own, guess, gone = "127.0.0.1", "203.0.113.201", "203.0.113.202"
	for i, run := range []struct {
		ip      string
		guessed bool
		want    string
	}{
		{guess, true, guess},
		{own, false, own},
		{guess, true, own},
		{gone, false, gone},
		{guess, true, guess},
	} {
		if got := rememberIP(dir, run.ip, run.guessed); got != run.want {
			t.Errorf("run %d listens on %s, want %s", i, got, run.want)
		}
	}
}
