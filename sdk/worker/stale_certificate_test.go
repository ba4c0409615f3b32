package worker

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/protocol"
)

// A failed handshake wraps the error of the last renewal.
func TestStaleCertificateIsRetried(t *testing.T) {
	stale, err := status.New(codes.Unauthenticated, "expired").WithDetails(protocol.ErrorDetail("", protocol.StaleCertificate))
	if err != nil {
		t.Fatal(err)
	}
	if err := verdict(fmt.Errorf("handshake: %w", stale.Err()), true); errors.Is(err, errFatal) {
		t.Error(err)
	}
}
