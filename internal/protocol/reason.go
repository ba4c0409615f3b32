package protocol

import (
	"cmp"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
)

// This file names the errors of a host that Dodona's clients act on. The host attaches
// a reason to a gRPC status, and the SDK and the CLI read it instead of the message.

// Reason is why a host rejected a call. It is an error, so that it can be another's cause.
type Reason string

func (r Reason) Error() string { return string(r) }

// Clients of other versions depend on these values.
const (
	StoreUnavailable Reason = "store_unavailable" // the call had no effect, and may soon succeed
	StoreFull        Reason = "store_full"        // the call had no effect
	StoreUnusable    Reason = "store_unusable"    // likewise; the store is foreign, read-only or closed
	StaleCertificate Reason = "stale_certificate" // a connection with a renewed certificate may succeed
	ProxiesDraining  Reason = "proxies_draining"
	NoCredentials    Reason = "no_credentials" // the host has not loaded the credentials of a proxy
	LeaseExpired     Reason = "expired"
	Plugin           Reason = "plugin"
	CorruptRecord    Reason = "corrupt_record"
	NothingToCheck   Reason = "nothing_to_check" // the checker is registered, but no probe is configured

	UnsupportedVersion Reason = "unsupported_version" // the call had no effect
	CutsOffCallers     Reason = "cuts_off_callers"    // likewise; it succeeds with force

	// A client drops a service's routes for these two, and for no other error.
	NotShared Reason = "not_shared" // the service's sharing rule excludes the caller
	Revoked   Reason = "revoked"    // the caller's certificate is revoked
)

// WarningKey is the gRPC trailer or HTTP header with a warning about a call that succeeded.
const WarningKey = "dona-warning"

const causeKey = "cause"

// ErrorDetail returns the status detail for r, which may be empty. Documented values of
// ErrorInfo.Reason, such as "audit", cover several reasons, so r travels in the metadata.
func ErrorDetail(documented string, r Reason) *errdetails.ErrorInfo {
	info := &errdetails.ErrorInfo{Reason: cmp.Or(documented, string(r)), Domain: "dona"}
	if r != "" {
		info.Metadata = map[string]string{causeKey: string(r)}
	}
	return info
}

// ReasonOf returns the reason of the gRPC error that err is or wraps, or "".
func ReasonOf(err error) Reason {
	info := ErrorInfo(err)
	return Reason(cmp.Or(info.GetMetadata()[causeKey], info.GetReason()))
}

// ErrorInfo returns the ErrorInfo of a gRPC error, or nil.
func ErrorInfo(err error) *errdetails.ErrorInfo {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return nil
}
