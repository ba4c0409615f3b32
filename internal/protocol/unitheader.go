package protocol

import (
	"fmt"
	"net/url"
	"strings"
)

// This file encodes the header in which a unit (targeting key) travels between services.

// The header's name in HTTP and in gRPC.
const (
	UnitHeader      = "Dona-Forwarded-Unit"
	UnitMetadataKey = "dona-forwarded-unit"
)

const maxUnitBytes = 1024

// EncodeUnit percent-encodes the bytes that a header cannot carry unchanged.
func EncodeUnit(unit string) string {
	if !strings.ContainsFunc(unit, isEscaped) {
		return unit
	}
	var encoded strings.Builder
	for _, b := range []byte(unit) {
		if isEscaped(rune(b)) {
			fmt.Fprintf(&encoded, "%%%02X", b)
		} else {
			encoded.WriteByte(b)
		}
	}
	return encoded.String()
}

func isEscaped(r rune) bool { return r <= ' ' || r > '~' || r == '%' }

// DecodeUnit returns the unit in the last of a header's values, because gRPC lets the SDK only append
// to an application's metadata. It returns "" for an invalid unit, which would fail every further call.
func DecodeUnit(values []string) string {
	if len(values) == 0 {
		return ""
	}
	unit, err := url.PathUnescape(values[len(values)-1])
	if err != nil || len(unit) > maxUnitBytes || strings.ContainsRune(unit, 0) {
		return ""
	}
	return unit
}
