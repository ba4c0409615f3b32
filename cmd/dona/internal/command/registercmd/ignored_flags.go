package registercmd

import (
	"context"
	"log/slog"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// warnAboutIgnoredFlags logs each flag of the endpoint that the host is too old to know.
// It waits for a host until ctx is done.
func warnAboutIgnoredFlags(ctx context.Context, host grpc.ClientConnInterface, log *slog.Logger, e dona.OwnEndpoint) {
	var flags []string
	if e.Explore != "" && e.Explore != explore.None {
		flags = append(flags, "--explore")
	}
	if e.BakeSeconds != nil && *e.BakeSeconds > 0 {
		flags = append(flags, "--bake")
	}
	if len(flags) == 0 {
		return
	}
	// A workload may not read the host's version, but previews came with the same release as these
	// flags. The gRPC server itself rejects an unknown method, so the call has no effect.
	method := "/" + donav1.Previews_ServiceDesc.ServiceName + "/Exists"
	for {
		result := status.Convert(host.Invoke(ctx, method, new(donav1.Empty), new(donav1.Empty), grpc.WaitForReady(true)))
		if result.Code() == codes.Unimplemented && strings.HasPrefix(result.Message(), "unknown service") {
			break
		}
		if result.Code() != codes.Unavailable || backoff.Sleep(ctx, rejectedRetry) != nil {
			return
		}
	}
	for _, flag := range flags {
		log.Warn("the host ignores " + flag + ", which requires 0.6.0; upgrade the hosts")
	}
}
