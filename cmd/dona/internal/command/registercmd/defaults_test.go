package registercmd

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestOwnDrainTimeoutWins(t *testing.T) {
	for args, want := range map[string]time.Duration{
		"":                       time.Second,
		"--drain-timeout 1m":     0,
		"--last-drain-timeout 0": 0,
		"--drain-timeout 1m --last-drain-timeout 5s": 5 * time.Second,
	} {
		var o options
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		o.addFlags(flags, "")
		err := errors.Join(flags.Parse(strings.Fields(args)), o.applyDefaults(flags, "--last-drain-timeout 1s"))
		if err != nil || o.LastDrainTimeout != want {
			t.Errorf("%q: got %s and %v, want %s", args, o.LastDrainTimeout, err, want)
		}
	}
}
