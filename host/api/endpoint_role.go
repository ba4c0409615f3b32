package api

import (
	"errors"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var errRequiresTCP = errors.New("requires tcp")

func checkReplica(b *donav1.EndpointHeartbeat) error {
	if b.Replica && !b.Tcp {
		return errRequiresTCP
	}
	return nil
}

func checkFormerID(b *donav1.EndpointHeartbeat) error {
	switch {
	case b.FormerId == "":
		return nil
	case !b.Tcp:
		return errRequiresTCP
	}
	return limits.ID(b.FormerId)
}

// checkSameRole lets a later heartbeat omit replica, but not add it.
func checkSameRole(first, b *donav1.EndpointHeartbeat) error {
	if b.Replica && !first.Replica {
		return refusal.Field("replica", "cannot change after the first message; register again")
	}
	return nil
}
