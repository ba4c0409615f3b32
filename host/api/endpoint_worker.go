package api

import (
	"errors"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// checkAddress requires an address of every endpoint but a queue worker.
func checkAddress(b *donav1.EndpointHeartbeat) error {
	switch {
	case !b.Worker:
		return limits.Address(b.Address)
	case b.Address != "":
		return errors.New("must be empty for a worker")
	}
	return nil
}

func checkWorker(b *donav1.EndpointHeartbeat) error {
	requiresPort := b.Mtls || b.Tcp
	requiresRequests := b.Rehearse || b.HasTests
	if b.Worker && (requiresPort || requiresRequests) {
		return errors.New("cannot be combined with mtls, tcp, rehearse or has_tests, which require a port")
	}
	return nil
}
