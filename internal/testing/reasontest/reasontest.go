// Package reasontest builds the errors of a fake host.
package reasontest

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
)

// Error returns a gRPC error with a reason, as a host sends it. code must not be OK.
func Error(code codes.Code, r protocol.Reason, message string) error {
	s, err := status.New(code, message).WithDetails(protocol.ErrorDetail("", r))
	if err != nil {
		panic(err)
	}
	return s.Err()
}
