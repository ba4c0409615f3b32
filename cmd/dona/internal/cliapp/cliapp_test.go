package cliapp

import (
	"strings"
	"testing"
)

func TestFlagHint(t *testing.T) {
	for message, hint := range map[string]string{
		"analysis[12].skip_steps must be at most 1, got 2": " (see --skip-steps)",
		"canary.stable_variant is empty":                   " (see --stable)",
		"service stable_variant not found":                 "",
	} {
		if got := withFlagHint(message); got != message+hint {
			t.Errorf("got %q, want the suffix %q", got, hint)
		}
	}
}

func TestInputIsDecoded(t *testing.T) {
	a := &App{Stdin: strings.NewReader("\xff\xfe{\x00\"\x00a\x00\"\x00:\x001\x00}\x00")}
	if config, err := a.ReadPluginConfig("--strategy-config", "@-"); err != nil || config.AsMap()["a"] != 1.0 {
		t.Errorf("%v, %v", config, err)
	}
}
