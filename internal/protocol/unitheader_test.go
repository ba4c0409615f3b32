package protocol

import (
	"strings"
	"testing"

	"golang.org/x/net/http/httpguts"
	"pgregory.net/rapid"
)

func TestEveryUnitSurvivesAHeader(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		unit := string(rapid.SliceOfN(rapid.ByteMin(1), 0, maxUnitBytes).Draw(t, "unit"))
		value := EncodeUnit(unit)
		if !httpguts.ValidHeaderFieldValue(value) || strings.TrimSpace(value) != value {
			t.Fatalf("%q is not a valid header value", value)
		}
		if got := DecodeUnit([]string{"earlier", value}); got != unit {
			t.Fatalf("got %q, want %q", got, unit)
		}
	})
}

func TestOrdinaryUnitsAreUnchanged(t *testing.T) {
	for _, unit := range []string{"user-42", "ann+shop@example.org", "dXNlcg/+=="} {
		if got := EncodeUnit(unit); got != unit {
			t.Errorf("%q is sent as %q", unit, got)
		}
	}
}

func TestInvalidUnitsAreIgnored(t *testing.T) {
	for _, value := range []string{"a%00b", "100%", strings.Repeat("u", maxUnitBytes+1)} {
		if got := DecodeUnit([]string{value}); got != "" {
			t.Errorf("%.20q is read as %.20q", value, got)
		}
	}
}
