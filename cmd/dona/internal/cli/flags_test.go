package cli

import (
	"strings"
	"testing"
)

func TestFlagValueSyntax(t *testing.T) {
	for _, c := range []struct{ command, flag, value, want string }{
		{"pool import", "ttl", "1d", "24h0m0s"},
		{"rollout start", "step", "1d", "24h0m0s"},
		{"rollout start", "min-requests", "010", "10"},
		{"rollout start", "gate", "Sequential", "sequential"},
		{"demo-service", "error-percent", "10%", "10"},
		{"proxy", "max-body-bytes", "1Mi", "1048576"},
		{"status", "json", "yes", "true"},
	} {
		a, _, _ := testApp(nil)
		cmd, _, err := rootCommand(a, false).Find(strings.Fields(c.command))
		if err != nil {
			t.Fatal(err)
		}
		err = cmd.ParseFlags([]string{"--" + c.flag + "=" + c.value})
		if got := cmd.Flag(c.flag).Value.String(); err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
}
