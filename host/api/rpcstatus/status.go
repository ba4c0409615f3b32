// Package rpcstatus converts the host's errors to gRPC statuses, and decides which of
// their details a client sees. Packages admission and httpapi call it for every RPC.
package rpcstatus

import (
	"context"
	"errors"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
)

// maxMessageBytes limits the length of an error message.
const maxMessageBytes = 1 << 10

var codeOf = map[refusal.Kind]codes.Code{
	refusal.Invalid:       codes.InvalidArgument,
	refusal.Denied:        codes.PermissionDenied,
	refusal.NotFound:      codes.NotFound,
	refusal.Precondition:  codes.FailedPrecondition,
	refusal.AlreadyExists: codes.AlreadyExists,
	refusal.Aborted:       codes.Aborted,
	refusal.Exhausted:     codes.ResourceExhausted,
	refusal.Unavailable:   codes.Unavailable,
}

// FromError converts the error of a call to a status error. A [refusal.Error] keeps its
// text, and store and context errors get a client-facing message. Any other error is
// logged in full and returned as INTERNAL without its details.
func FromError(log hclog.Logger, method string, err error) error {
	if err == nil {
		return nil
	}
	var rejected *refusal.Error
	if errors.As(err, &rejected) {
		if rejected.Cause != nil && !errors.As(rejected.Cause, new(protocol.Reason)) {
			log.Warn("call rejected", "method", method, "error", rejected.Text, "cause", rejected.Cause)
		}
		return fromRefusal(rejected).Err()
	}
	if _, ok := status.FromError(err); ok {
		return err // already a status, from the host or from the stream
	}
	switch {
	case errors.Is(err, context.Canceled):
		return status.Error(codes.Canceled, "the call was cancelled")
	case errors.Is(err, store.ErrTooLarge):
		return status.Error(codes.ResourceExhausted, "the request exceeds the store's transaction size limit")
	case errors.Is(err, store.ErrFull), errors.Is(err, store.ErrReadOnly), errors.Is(err, store.ErrClosed):
		log.Error("the store is rejecting writes", "method", method, "error", err)
		return Error(codes.Unavailable, storeReason(err), Truncate(err.Error()))
	case errors.Is(err, store.ErrUnknown):
		// The rest of the text contains server addresses, which clients must not see.
		log.Error("a write was not confirmed", "method", method, "error", err)
		return status.Error(codes.Unavailable, "outcome unknown: the write was sent but not confirmed; retry the same request")
	case errors.Is(err, store.ErrUnavailable), errors.Is(err, store.ErrForeign), errors.Is(err, store.ErrRefused):
		log.Error("the store is unavailable", "method", method, "error", err)
		return Error(codes.Unavailable, storeReason(err), "the store is unavailable; see the host log or run dona store info")
	case errors.Is(err, context.DeadlineExceeded): // after the store's errors, which may wrap it
		return status.Error(codes.DeadlineExceeded, "deadline exceeded")
	}
	if errors.Is(err, store.ErrDamaged) {
		log.Error("corrupt record", "method", method, "error", err)
		return Error(codes.Internal, protocol.CorruptRecord, "a required record is corrupt; run dona store check or see the host log")
	}
	log.Error("call failed", "method", method, "error", err)
	return status.Error(codes.Internal, "internal error; see the host log")
}

func fromRefusal(e *refusal.Error) *status.Status {
	s := status.New(codeOf[e.Kind], Truncate(e.Error()))
	if e.Field != "" {
		s = withDetails(s, &errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{
			{Field: e.Field, Description: Truncate(e.Text)},
		}})
	}
	cause, _ := errors.AsType[protocol.Reason](e.Cause)
	if e.Reason == "audit" {
		cause = storeReason(e.Cause)
	}
	s = withReason(s, e.Reason, cause)
	if e.Kind == refusal.Exhausted {
		s = withRetryDelay(s, time.Second)
	}
	return s
}

// storeReason classifies a store error after which the call is known to have had no effect.
func storeReason(err error) protocol.Reason {
	switch {
	case errors.Is(err, store.ErrUnknown):
	case errors.Is(err, store.ErrFull):
		return protocol.StoreFull
	case errors.Is(err, store.ErrForeign), errors.Is(err, store.ErrRefused), errors.Is(err, store.ErrReadOnly), errors.Is(err, store.ErrClosed):
		return protocol.StoreUnusable
	case errors.Is(err, store.ErrUnavailable):
		return protocol.StoreUnavailable
	}
	return ""
}

// Error returns a status error with a reason.
func Error(code codes.Code, cause protocol.Reason, message string) error {
	return withReason(status.New(code, message), "", cause).Err()
}

// ToRefusal converts a status error back to a [refusal.Error]. It returns err unchanged
// if no kind corresponds to its code.
func ToRefusal(err error) error {
	s := status.Convert(err)
	for kind, code := range codeOf {
		if code == s.Code() {
			return &refusal.Error{Kind: kind, Text: s.Message()}
		}
	}
	return err
}

// Exhausted returns a RESOURCE_EXHAUSTED error with a retry delay and an optional reason.
func Exhausted(message, reason string, retryDelay time.Duration) error {
	s := withReason(status.New(codes.ResourceExhausted, message), reason, "")
	return withRetryDelay(s, retryDelay).Err()
}

// ParseError converts a protobuf decoding error, which may be nil, to a status error.
func ParseError(err error) error {
	if err == nil {
		return nil
	}
	return status.Error(codes.InvalidArgument, Truncate("cannot parse the message: "+err.Error()))
}

func withReason(s *status.Status, documented string, cause protocol.Reason) *status.Status {
	if documented == "" && cause == "" {
		return s
	}
	return withDetails(s, protocol.ErrorDetail(documented, cause))
}

func withRetryDelay(s *status.Status, delay time.Duration) *status.Status {
	return withDetails(s, &errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
}

// withDetails omits a detail that cannot be encoded.
func withDetails(s *status.Status, detail protoadapt.MessageV1) *status.Status {
	if with, err := s.WithDetails(detail); err == nil {
		return with
	}
	return s
}

// Truncate returns s as valid UTF-8 of at most 1 KiB.
func Truncate(s string) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	if len(s) <= maxMessageBytes {
		return s
	}
	s = s[:maxMessageBytes]
	for len(s) > 0 {
		if r, size := utf8.DecodeLastRuneInString(s); r != utf8.RuneError || size > 1 {
			break
		}
		s = s[:len(s)-1]
	}
	return s
}
