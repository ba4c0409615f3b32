package plugin

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/protocol/handshake"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// SDKVersion is the SDK version that plugins report. It ends in -dev between releases.
const SDKVersion = buildinfo.Source

// AnalysisFunc measures one signal of a canary. It must return when ctx is done. An error or a
// nil or empty reply counts as MISSING: the rollout waits and is not promoted.
type AnalysisFunc func(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error)

// Evaluate calls f.
func (f AnalysisFunc) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	return f(ctx, req)
}

// StrategyFunc compiles candidates into a load-balancing plan. The same request must produce
// the same plan. It must return when ctx is done, by default after 250 ms + 30 µs per
// candidate.
type StrategyFunc func(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error)

// Compile calls f.
func (f StrategyFunc) Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	return f(ctx, req)
}

// ProbeFunc checks a proxy or an endpoint once. ctx expires at the check's timeout; report that
// as FAILURE with class TIMEOUT. An error or a nil reply counts as INCONCLUSIVE and does not
// affect the target's health. If the reply has no Latency, the call's duration is used.
type ProbeFunc func(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error)

// Check calls f.
func (f ProbeFunc) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	return f(ctx, req)
}

// Evaluator is an analysis implementation for [AnalysisOf]; see [AnalysisFunc].
type Evaluator interface {
	Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error)
}

// Compiler is a strategy implementation for [StrategyOf]; see [StrategyFunc].
type Compiler interface {
	Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error)
}

// Checker is a probe implementation for [ProbeOf]; see [ProbeFunc].
type Checker interface {
	Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error)
}

// A Plugin is a definition to pass to [Serve], which validates it. Its name must match
// [a-z0-9][a-z0-9-]{0,62}, and its version must be a semantic version such as 1.2.3.
type Plugin struct {
	kind        pluginv1.Kind
	name        string
	version     string
	summary     string
	concurrency uint32
	abilities   []string
	impl        any
	register    func(*grpc.Server)
}

// An Option sets part of the description that a plugin reports to the host.
type Option func(*Plugin)

// Summary sets a one-line description of at most 256 bytes.
func Summary(line string) Option { return func(p *Plugin) { p.summary = line } }

// MaxConcurrency limits the calls in flight; the host queues the rest. The default is 64, and
// the value is clamped to between 1 and 1,024.
func MaxConcurrency(calls int) Option {
	return func(p *Plugin) { p.concurrency = uint32(min(max(calls, 1), handshake.MaxConcurrency)) }
}

// OwnVerdict declares that an analysis returns PASS or BREACH itself, so that its queries need
// no threshold.
func OwnVerdict() Option {
	return func(p *Plugin) { p.abilities = append(p.abilities, handshake.CapabilityVerdict) }
}

// Preflight requests one trial call, with req.Preflight set, before a rollout starts.
// A reply with InvalidQuery rejects the rollout.
func Preflight() Option {
	return func(p *Plugin) { p.abilities = append(p.abilities, handshake.CapabilityPreflight) }
}

// Replay declares that an analysis can evaluate a past step, for dona rollout replay. It must use
// only the request, or read its backend only up to req.ReplayUntil when that is set.
func Replay() Option {
	return func(p *Plugin) { p.abilities = append(p.abilities, handshake.CapabilityReplay) }
}

// Analysis defines an analysis plugin from a function. See [Plugin] for name and version.
func Analysis(name, version string, evaluate AnalysisFunc, options ...Option) *Plugin {
	return AnalysisOf(name, version, evaluate, options...)
}

// AnalysisOf is like [Analysis] for a value, which can also have Configure, Health and Drain.
func AnalysisOf(name, version string, impl Evaluator, options ...Option) *Plugin {
	return define(pluginv1.Kind_KIND_ANALYSIS, name, version, impl, func(s *grpc.Server) {
		pluginv1.RegisterAnalysisServer(s, analysisServer{impl: impl})
	}, options)
}

// Strategy defines a strategy plugin from a function. See [Plugin] for name and version.
func Strategy(name, version string, compile StrategyFunc, options ...Option) *Plugin {
	return StrategyOf(name, version, compile, options...)
}

// StrategyOf is like [Strategy] for a value, which can also have Configure, Health and Drain.
func StrategyOf(name, version string, impl Compiler, options ...Option) *Plugin {
	return define(pluginv1.Kind_KIND_STRATEGY, name, version, impl, func(s *grpc.Server) {
		pluginv1.RegisterStrategyServer(s, strategyServer{impl: impl})
	}, options)
}

// Probe defines a probe plugin from a function. See [Plugin] for name and version.
func Probe(name, version string, check ProbeFunc, options ...Option) *Plugin {
	return ProbeOf(name, version, check, options...)
}

// ProbeOf is like [Probe] for a value, which can also have Configure, Health and Drain.
func ProbeOf(name, version string, impl Checker, options ...Option) *Plugin {
	return define(pluginv1.Kind_KIND_PROBE, name, version, impl, func(s *grpc.Server) {
		pluginv1.RegisterProbeServer(s, probeServer{impl: impl})
	}, options)
}

func define(kind pluginv1.Kind, name, version string, impl any, register func(*grpc.Server), options []Option) *Plugin {
	p := &Plugin{kind: kind, name: name, version: version, impl: impl, register: register}
	for _, o := range options {
		o(p)
	}
	return p
}

// Kind returns the plugin's kind.
func (p *Plugin) Kind() pluginv1.Kind { return p.kind }

// Name returns the plugin's name.
func (p *Plugin) Name() string { return p.name }

// Version returns the plugin's semantic version.
func (p *Plugin) Version() string { return p.version }

var (
	nameGrammar    = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)
	versionGrammar = regexp.MustCompile(`^[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?(\+[0-9A-Za-z.-]+)?$`)
)

// check says what is wrong with a definition, in words for its author.
func (p *Plugin) check() error {
	switch {
	case !nameGrammar.MatchString(p.name):
		return fmt.Errorf("plugin name %q: must be 1 to 63 characters from a-z, 0-9 and -, starting with a letter or digit", p.name)
	case len(p.version) > 64 || !versionGrammar.MatchString(p.version):
		return fmt.Errorf("version %q of plugin %s: must be a semantic version such as 1.2.3", p.version, p.name)
	case len(p.summary) > 256:
		return fmt.Errorf("summary of plugin %s has %d bytes: the limit is 256", p.name, len(p.summary))
	}
	return nil
}

// kindWord is how people and flags name a kind.
func kindWord(k pluginv1.Kind) string {
	switch k {
	case pluginv1.Kind_KIND_STRATEGY:
		return "strategy"
	case pluginv1.Kind_KIND_PROBE:
		return "probe"
	case pluginv1.Kind_KIND_ANALYSIS:
		return "analysis"
	}
	return "unknown"
}

// maxEvidenceLen keeps a reply deliverable. It exceeds what the host keeps, so that
// the host can mask a secret at its own cut.
const maxEvidenceLen = 96 << 10

type analysisServer struct {
	pluginv1.UnimplementedAnalysisServer
	impl Evaluator
}

func (s analysisServer) Evaluate(ctx context.Context, req *pluginv1.EvaluateRequest) (*pluginv1.EvaluateReply, error) {
	reply, err := s.impl.Evaluate(ctx, req)
	if err == nil && reply == nil {
		reply = &pluginv1.EvaluateReply{}
	}
	if detail := clip(reply.GetDetail()); detail != reply.GetDetail() || len(reply.GetEvidence()) > maxEvidenceLen {
		reply = proto.CloneOf(reply)
		reply.Detail, reply.Evidence = detail, reply.Evidence[:min(len(reply.Evidence), maxEvidenceLen)]
	}
	return reply, err
}

type strategyServer struct {
	pluginv1.UnimplementedStrategyServer
	impl Compiler
}

func (s strategyServer) Compile(ctx context.Context, req *pluginv1.CompileRequest) (*pluginv1.CompileReply, error) {
	reply, err := s.impl.Compile(ctx, req)
	if err == nil && reply == nil {
		reply = &pluginv1.CompileReply{}
	}
	return reply, err
}

type probeServer struct {
	pluginv1.UnimplementedProbeServer
	impl Checker
}

// Check bounds the check by its own timeout, which is shorter than the host's
// wait for the answer, and measures its time for authors who do not.
func (s probeServer) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	began := time.Now()
	if d := req.GetTimeout().AsDuration(); d > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d)
		defer cancel()
	}
	reply, err := s.impl.Check(ctx, req)
	if err != nil {
		return nil, err
	}
	if reply == nil {
		reply = &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE}
	}
	if detail := clip(reply.Detail); detail != reply.Detail {
		reply = proto.CloneOf(reply)
		reply.Detail = detail
	}
	if reply.Latency == nil {
		reply = proto.CloneOf(reply) // the author may give it to others too
		reply.Latency = durationpb.New(time.Since(began))
	}
	return reply, nil
}
