// Package workload simulates the endpoints, watchers and callers of the service
// "web", and checks what they observe. System tests run it against real hosts. Every
// context passed to it must derive from t.Context, because the test waits for the
// workload's goroutines when it ends.
package workload

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Client returns an SDK client without a cache that is closed when the test ends.
func Client(t *testing.T, target string, options ...dona.Option) *dona.Client {
	t.Helper()
	client, err := dona.Dial(t.Context(), target, append(options, dona.WithoutCache())...)
	systest.Must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// Status returns a service's status, or nil while the host is unavailable. It retries
// when rate limited, so that a caller does not mistake that for an empty status.
func Status(ctx context.Context, client donav1.ControlPlaneClient, service string) *donav1.StatusReply {
	for {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: service})
		if status.Code(err) != codes.ResourceExhausted || backoff.Sleep(ctx, 20*time.Millisecond) != nil {
			return s
		}
	}
}

// Retry repeats an idempotent call while the host or its store is unavailable, which
// can happen briefly on a busy machine. Any other error fails the test.
func Retry(t *testing.T, what string, call func(ctx context.Context) error) {
	t.Helper()
	systest.Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err := call(ctx)
		if code := status.Code(err); err != nil && code != codes.Unavailable && code != codes.DeadlineExceeded {
			t.Fatalf("%s: %v", what, err)
		}
		return err
	})
}

// SetFlag sets a flag with Retry.
func SetFlag(t *testing.T, client donav1.ControlPlaneClient, rule *donav1.FlagRule) {
	t.Helper()
	Retry(t, "SetFlag", func(ctx context.Context) error {
		_, err := client.SetFlag(ctx, &donav1.SetFlagRequest{Rule: rule})
		return err
	})
}

// StartRollout starts a service's first rollout with Retry.
func StartRollout(t *testing.T, client donav1.ControlPlaneClient, req *donav1.StartRolloutRequest) {
	t.Helper()
	Retry(t, "StartRollout", func(ctx context.Context) error {
		_, err := client.StartRollout(ctx, req)
		if err != nil && Status(ctx, client, req.Service).GetRollout().GetId() != "" {
			return nil // an attempt took effect, and its response was lost
		}
		return err
	})
}

// Plugins lists a host's plugins.
func Plugins(t *testing.T, conn *grpc.ClientConn) []*donav1.PluginStatus {
	t.Helper()
	list, err := donav1.NewHostAdminClient(conn).ListPlugins(t.Context(), &donav1.ListPluginsRequest{})
	systest.Must(t, err)
	return list.Plugins
}

// Plugin returns a plugin's status, or nil if the host does not know it.
func Plugin(t *testing.T, conn *grpc.ClientConn, kind, name string) *donav1.PluginStatus {
	t.Helper()
	for _, s := range Plugins(t, conn) {
		if s.Kind == kind && s.Name == name {
			return s
		}
	}
	return nil
}

// Struct converts a plugin's configuration.
func Struct(t *testing.T, fields map[string]any) *structpb.Struct {
	t.Helper()
	s, err := structpb.NewStruct(fields)
	systest.Must(t, err)
	return s
}

// PublishPool publishes a pool configuration as soon as the host has loaded the
// probes that it requires.
func PublishPool(t *testing.T, pools controlplanev1.PoolAdminClient, yaml string) {
	t.Helper()
	Retry(t, "PublishConfig", func(ctx context.Context) error {
		_, err := pools.PublishConfig(ctx, &controlplanev1.PublishConfigRequest{Yaml: yaml})
		return err
	})
}

// background runs task in a goroutine that the test waits for when it ends.
func background(t *testing.T, task func()) (wait func()) {
	var running sync.WaitGroup
	running.Go(task)
	t.Cleanup(running.Wait)
	return running.Wait
}

// failOnce reports only the test's first failure, for loops that would repeat it.
func failOnce(t *testing.T, format string, args ...any) {
	t.Helper()
	if !t.Failed() {
		t.Errorf(format, args...)
	}
}
