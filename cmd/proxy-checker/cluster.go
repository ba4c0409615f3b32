package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/dodona-project/dodona/internal/protocol/versionskew"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	pinCallTimeout = 25 * time.Second // exceeds the host's wait in SyncPlugins
	leaveTimeout   = time.Second
	maxPinMessage  = 64 << 20
)

// openClusterPlugins opens the directory of cluster plugins, if the checker trusts any key.
func (c *checker) openClusterPlugins() error {
	keys, err := lock.ReadPublicKeys(c.settings.SigningKeysFile)
	if err != nil {
		return fmt.Errorf("plugins.signing_keys_file: %w", err)
	}
	if len(keys) > 0 && c.settings.ClusterPluginDir == "" {
		if c.tempDir, err = os.MkdirTemp("", "dona-cluster-plugins-"); err != nil {
			return fmt.Errorf("%w; set checker.clusterPluginDir", err)
		}
	}
	c.member.Dir, err = external.OpenCluster(cmp.Or(c.settings.ClusterPluginDir, c.tempDir), keys, c.member.Logger)
	return err
}

// reload reads the signing keys again and restarts a probe.
func (c *checker) reload(ctx context.Context, kind plugins.Kind, name string) error {
	keys, err := lock.ReadPublicKeys(c.settings.SigningKeysFile)
	if err != nil {
		return err
	}
	c.member.Dir.SetKeys(keys)
	return c.plugins.Reload(ctx, kind, name)
}

// inUse prefers the stored configurations to those of recent tasks, which remain if the call fails.
func (c *checker) inUse(ctx context.Context, id plugins.ID) ([]plugins.Instance, error) {
	if stored, err := c.pins.Configs(ctx, id); err == nil {
		return stored, nil
	}
	return c.probes.inUse(ctx, id)
}

// pinClient implements external.Cluster over the API. It moves to the next host after an error.
type pinClient struct {
	checkerID string
	hosts     []*grpc.ClientConn
	current   atomic.Uint32
}

func dialPins(checkerID string, addresses []string, creds credentials.TransportCredentials) (*pinClient, error) {
	p := &pinClient{checkerID: checkerID}
	for _, address := range addresses {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(creds), grpc.WithDisableServiceConfig(), versionskew.DialOption(),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 5 * time.Second}),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Second, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 5 * time.Second}, MinConnectTimeout: 10 * time.Second}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxPinMessage)))
		if err != nil {
			return nil, err // the others are still idle
		}
		p.hosts = append(p.hosts, conn)
	}
	return p, nil
}

// close unregisters the checker, so that it is not reported as unconfirmed.
func (p *pinClient) close() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	_, _ = p.Sync(ctx, nil, "") // its record also expires
	for _, conn := range p.hosts {
		_ = conn.Close()
	}
}

func callPins[Q, R any](ctx context.Context, p *pinClient, rpc func(donav1.ClusterPluginsClient, context.Context, Q, ...grpc.CallOption) (R, error), req Q) (reply R, err error) {
	for range p.hosts {
		i := p.current.Load()
		call, cancel := context.WithTimeout(ctx, pinCallTimeout)
		reply, err = rpc(donav1.NewClusterPluginsClient(p.hosts[i]), call, req)
		if cancel(); err == nil || ctx.Err() != nil {
			break
		}
		p.current.CompareAndSwap(i, (i+1)%uint32(len(p.hosts)))
	}
	return reply, err
}

func (p *pinClient) Sync(ctx context.Context, report *donav1.PluginReport, etag string) (*donav1.SyncPluginsReply, error) {
	return callPins(ctx, p, donav1.ClusterPluginsClient.SyncPlugins, &donav1.SyncPluginsRequest{CheckerId: p.checkerID, Report: report, Etag: etag})
}

func (p *pinClient) ReadArtifact(ctx context.Context, digest string, offset int64) ([]byte, error) {
	reply, err := callPins(ctx, p, donav1.ClusterPluginsClient.ReadPluginArtifact, &donav1.ReadPluginArtifactRequest{Digest: digest, Offset: offset, CheckerId: p.checkerID})
	return reply.GetData(), err
}

func (p *pinClient) Configs(ctx context.Context, id plugins.ID) (configs []plugins.Instance, err error) {
	reply, err := callPins(ctx, p, donav1.ClusterPluginsClient.ListProbeConfigs, &donav1.ListProbeConfigsRequest{Name: id.Name, CheckerId: p.checkerID})
	for _, where := range slices.Sorted(maps.Keys(reply.GetConfigs())) {
		configs = append(configs, plugins.Instance{ID: where, Config: reply.Configs[where]})
	}
	return configs, err
}
