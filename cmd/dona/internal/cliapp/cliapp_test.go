package cliapp

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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

func TestTimeoutFlagIsSuggestedOnlyIfItEndedTheCall(t *testing.T) {
	timesOut := func(context.Context, string, ...grpc.CallOption) (string, error) {
		return "", status.Error(codes.DeadlineExceeded, "deadline exceeded")
	}
	for timeout, advice := range map[time.Duration]string{
		time.Nanosecond: "increase --timeout",
		time.Hour:       "the host's own limit",
	} {
		_, err := Call(&Conn{Ctx: t.Context(), Timeout: timeout}, "set flag", timesOut, "")
		if !HasKind(err, "DEADLINE_EXCEEDED") || !strings.Contains(err.Error(), advice) {
			t.Errorf("with --timeout %s: got %v, want %q", timeout, err, advice)
		}
	}
}
