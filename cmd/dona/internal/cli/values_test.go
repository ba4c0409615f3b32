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
		cmd, _, err := (&app{getenv: func(string) string { return "" }}).root().Find(strings.Fields(c.command))
		if err != nil {
			t.Fatal(err)
		}
		err = cmd.ParseFlags([]string{"--" + c.flag + "=" + c.value})
		if got := cmd.Flag(c.flag).Value.String(); err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
	if got, err := instant("--from", "2026-01-01"); got != 1767225600 {
		t.Errorf("a date: %d, %v", got, err)
	}
}

func TestInputIsDecoded(t *testing.T) {
	a := &app{stdin: strings.NewReader("\xff\xfe{\x00\"\x00a\x00\"\x00:\x001\x00}\x00")}
	if config, err := a.readConfig("--strategy-config", "@-"); err != nil || config.AsMap()["a"] != 1.0 {
		t.Errorf("%v, %v", config, err)
	}
}
