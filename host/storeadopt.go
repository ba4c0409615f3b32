package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/rollout"
	"github.com/dodona-project/dodona/host/store/redis"
)

// AdoptStore adopts a foreign Redis store with the configuration and data directory of
// a stopped host. It needs no certificate, which a host cannot issue on a foreign
// store. The next host to use the store writes the audit entry. The warnings name the
// rollouts that resume.
func AdoptStore(ctx context.Context, c *config.Config, reason string, log hclog.Logger) (warnings []string, err error) {
	if c.Store == "embedded" {
		return nil, errors.New("the embedded store cannot be foreign; pass the host's --config or --store")
	}
	s, err := openStore(c, log, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.(*redis.Store).Adopt(ctx, InitActor, reason); err != nil {
		return nil, fmt.Errorf("%s: %w", c.Store, err)
	}
	return rollout.RestoreWarnings(ctx, s), nil
}
