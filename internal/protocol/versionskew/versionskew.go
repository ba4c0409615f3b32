// Package versionskew defines which releases work together. Dodona's clients send their version
// with [DialOption], and the host checks it in package admission. Package cluster checks the
// versions of the other hosts.
package versionskew

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/buildinfo"
)

// Key is the gRPC metadata key or HTTP header with a client's version.
const Key = "dona-version"

// Skew is how another program's version relates to a host's.
type Skew int

const (
	Supported Skew = iota
	TooOld         // an invalid version counts as too old
	TooNew
)

// OfClient accepts the host's minor version and the one before it.
func OfClient(client, host string) Skew { return within(client, host, 0) }

// OfPeer accepts another host that is at most one minor version older or newer.
func OfPeer(peer, host string) Skew { return within(peer, host, 1) }

// SameRelease reports whether two versions have the same major and minor numbers.
func SameRelease(a, b string) bool {
	return OfClient(a, b) == Supported && OfClient(b, a) == Supported
}

func within(other, host string, maxAhead int) Skew {
	if other == host {
		return Supported
	}
	theirs, valid := parse(other)
	ours, _ := parse(host)
	switch {
	case !valid, theirs.major < ours.major:
		return TooOld
	case theirs.major > ours.major, theirs.minor-ours.minor > maxAhead:
		return TooNew
	case ours.minor-theirs.minor > 1:
		return TooOld
	}
	return Supported
}

type release struct{ major, minor int }

// parse ignores the patch number and what follows it, so 0.10.0-dev belongs to release 0.10.
func parse(version string) (_ release, valid bool) {
	first, rest, _ := strings.Cut(strings.TrimPrefix(version, "v"), ".")
	second, _, _ := strings.Cut(rest, ".")
	major, majorErr := strconv.ParseUint(first, 10, 31)
	minor, minorErr := strconv.ParseUint(second, 10, 31)
	return release{int(major), int(minor)}, majorErr == nil && minorErr == nil
}

// DialOption makes every call of a connection to a host carry this program's version.
func DialOption() grpc.DialOption {
	return grpc.WithPerRPCCredentials(versionMetadata{Key: buildinfo.Version()})
}

type versionMetadata map[string]string

func (m versionMetadata) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return m, nil
}

func (versionMetadata) RequireTransportSecurity() bool { return false }
