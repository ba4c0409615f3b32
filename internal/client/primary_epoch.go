package client

import (
	"context"
	"strconv"

	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/internal/protocol"
)

// withPrimaryEpoch tells the host which epoch its next choice of a primary must exceed.
func (s *Service) withPrimaryEpoch(ctx context.Context, start *startup) context.Context {
	start.Lock()
	defer start.Unlock()
	epoch := s.lastConfig().GetConnection().GetPrimaryEpoch()
	if epoch == 0 {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, protocol.PrimaryEpochKey, strconv.FormatUint(epoch, 10))
}
