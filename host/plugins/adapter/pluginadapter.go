// Package adapter adapts strategy, probe and analysis plugins to the interfaces that the
// planners, the health checker, rollouts and the API use. Package host connects them.
package adapter

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/probe"
	"github.com/dodona-project/dodona/plugins/strategy"
	"github.com/dodona-project/dodona/plugins/trial"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Strategies compiles plans with strategy plugins.
type Strategies struct {
	facade  *strategy.Facade
	host    *plugins.Host
	changed <-chan struct{}
	cancel  func()
}

var _ planner.Versioned = (*Strategies)(nil)

// NewStrategies watches p for changes until Close.
func NewStrategies(p *plugins.Host) *Strategies {
	s := &Strategies{facade: strategy.New(p), host: p}
	s.changed, s.cancel = p.Watch()
	return s
}

// Close stops the notifications on Changed.
func (s *Strategies) Close() { s.cancel() }

// Changed receives after the state of any plugin has changed.
func (s *Strategies) Changed() <-chan struct{} { return s.changed }

// Compile starts the strategy on first use. Until it is ready, Compile fails and the last
// valid plan stays in effect.
func (s *Strategies) Compile(ctx context.Context, name string, config *structpb.Struct, req *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error) {
	if err := s.host.Ensure(plugins.KindStrategy, name); err != nil {
		return nil, 0, err
	}
	result, err := s.facade.CompileWith(ctx, name, config, req)
	return result.Plan, result.RefreshAfter, err
}

// Version identifies the process that serves a strategy, starting one if necessary.
func (s *Strategies) Version(name string) string {
	status, err := s.host.Status(plugins.KindStrategy, name)
	if err != nil || s.host.Ensure(plugins.KindStrategy, name) != nil || status.State != string(plugins.StateReady) {
		return ""
	}
	return name + " " + status.Version + " " + status.Digest
}

// Validate checks that a strategy exists and accepts config.
func (s *Strategies) Validate(ctx context.Context, name string, config *structpb.Struct) error {
	return validationError("strategy", name, s.facade.Validate(ctx, name, config))
}

// Probes runs health checks with probe plugins.
type Probes struct {
	Recent trial.RecentProbes

	facade *probe.Facade
	host   *plugins.Host
}

// NewProbes returns the probes of p.
func NewProbes(p *plugins.Host) *Probes { return &Probes{facade: probe.New(p), host: p} }

// Check starts the probe on first use. Until it is ready, its checks are inconclusive.
func (p *Probes) Check(ctx context.Context, name string, config *structpb.Struct, req *pluginv1.CheckRequest) (probe.Observation, error) {
	if err := p.host.Ensure(plugins.KindProbe, name); err != nil {
		return probe.Observation{}, err
	}
	return p.Recent.Check(ctx, p.facade, name, config, req)
}

// Names implements healthcheck.Namer.
func (p *Probes) Names() []string { return p.host.Names(plugins.KindProbe) }

// Validate checks that a probe exists and accepts config.
func (p *Probes) Validate(ctx context.Context, name string, config *structpb.Struct) error {
	return validationError("probe", name, p.facade.Validate(ctx, name, config))
}

// ValidateIfInstalled is like Validate but accepts a probe that this host does not have,
// because an external checker may. An alarm is active while no checker has it.
func (p *Probes) ValidateIfInstalled(ctx context.Context, name string, config *structpb.Struct) error {
	err := p.facade.Validate(ctx, name, config)
	if errors.Is(err, plugins.ErrUnknown) {
		return nil
	}
	return validationError("probe", name, err)
}

// validationError converts the result of validating a plugin's config to an API error.
func validationError(kind, name string, err error) error {
	var bad *plugins.ConfigError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, plugins.ErrUnknown):
		return refusal.Field(kind, "%s is not a known %s plugin; see dona plugin list", limits.Quote(name), kind)
	case errors.As(err, &bad):
		return refusal.Field(kind+"_config"+bad.Violations[0].Path, "was rejected by %s: %s", limits.Quote(name), bad.Violations[0].Message)
	}
	return &refusal.Error{Kind: refusal.Unavailable, Reason: "plugin", Cause: err,
		Text: fmt.Sprintf("%s plugin %s is unavailable and has not started yet, so its config cannot be validated; see dona plugin list", kind, limits.Quote(name))}
}
