// Package analysis calls analysis plugins and validates their responses. The rollout
// controller calls it once per query and tick. Only a plugin's own PASS or a value within the
// query's thresholds passes. An error, a late, empty or invalid response, NaN and -Inf are all
// MISSING.
package analysis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/protocol/handshake"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Bounds of an answer.
const (
	MaxDetail     = 1 << 10  // bytes, one line
	MaxEvidence   = 64 << 10 // bytes
	MaxState      = 64 << 10 // bytes
	MaxRetryAfter = time.Hour

	// maxReply leaves room for oversized evidence, which is truncated.
	maxReply = 1 << 20
	// replySlack is the time that a plugin has after the query's timeout to report it.
	replySlack = 500 * time.Millisecond
)

const cannotAccept = "this breach cannot be accepted, because its differences must be at most 1,000 printable lines of at most 256 bytes, without a secret"

// evaluateOptions are those of every call, made once.
var evaluateOptions = []grpc.CallOption{grpc.StaticMethod(), grpc.MaxCallRecvMsgSize(maxReply)}

// Caller carries calls to plugins; *plugins.Host is one.
type Caller interface {
	Call(ctx context.Context, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error)
	Validate(ctx context.Context, id plugins.ID, config *structpb.Struct) error
	Reject(id plugins.ID, reason, detail string) *plugins.AnswerError
	Capable(id plugins.ID, capability string) bool
}

// supervisor is the optional part of a Caller.
type supervisor interface {
	CallWithin(ctx context.Context, within time.Duration, id plugins.ID, in plugins.Instance, method string, do func(context.Context, grpc.ClientConnInterface) error) (plugins.Identity, error)
	Available(id plugins.ID) error
	Failed(id plugins.ID, reason string)
	Repaired(id plugins.ID, flaw string)
}

// lister is another optional part of a Caller.
type lister interface{ Statuses() []*donav1.PluginStatus }

var _ lister = (*plugins.Host)(nil)

var _ supervisor = (*plugins.Host)(nil)

// A Facade may be used concurrently.
type Facade struct {
	caller Caller
	host   supervisor // nil if caller is not one
}

// New returns a facade over caller.
func New(caller Caller) *Facade {
	host, _ := caller.(supervisor)
	return &Facade{caller: caller, host: host}
}

// A Measurement is an accepted answer.
type Measurement struct {
	Verdict    donav1.Verdict // PASS, BREACH or MISSING, never UNSPECIFIED
	Value      float64        // finite, or +Inf with BREACH; 0 without HasValue
	HasValue   bool
	Detail     string        // one line for people, never empty when missing
	Evidence   []byte        // what was measured, as the plugin received it
	State      []byte        // to be handed back in the next request
	RetryAfter time.Duration // the plugin asks not to be called before; 0 = no wish

	Failed       bool // MISSING because the backend failed or rejected the query
	Invalid      bool // the backend rejected the query or its credentials
	PrivateState bool // State contains a secret and must not be stored

	Differences        []string // that a BREACH names; at most 1,000, of at most 256 bytes each
	DroppedDifferences bool     // it named more, which were beyond those limits or had a secret

	// Which plugin measured.
	Plugin  string
	Version string
	Digest  string // sha256:<hex>
}

// Missing is the measurement of an Evaluate that returned err.
func Missing(plugin string, err error) Measurement {
	return Measurement{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: line.Of(err.Error(), MaxDetail), Plugin: plugin}
}

// Evaluate has a plugin measure what the request asks for. The instance is made
// of the request's service, query name and query configuration;
// req.instance_id is ignored. req is not changed.
//
// Errors: those of plugins.Host.Call. A caller that goes on treats every error
// as [Missing].
func (f *Facade) Evaluate(ctx context.Context, plugin string, req *pluginv1.EvaluateRequest) (Measurement, error) {
	id := plugins.ID{Kind: plugins.KindAnalysis, Name: plugin}
	q := req.GetQuery()
	fail := func(err error) (Measurement, error) {
		return Measurement{}, fmt.Errorf("evaluate %q for %s: %w", q.GetName(), req.GetService(), err)
	}
	in := plugins.InstanceFor(req.GetService()+"\x00"+q.GetName(), q.GetConfig())
	send := &pluginv1.EvaluateRequest{
		InstanceId: in.ID, RolloutId: req.GetRolloutId(), Query: q, Service: req.GetService(),
		CanaryVariant: req.GetCanaryVariant(), StableVariant: req.GetStableVariant(),
		StepIndex: req.GetStepIndex(), StepPercent: req.GetStepPercent(), StepStartedAt: req.GetStepStartedAt(),
		Canary: req.GetCanary(), Stable: req.GetStable(), State: req.GetState(), Preflight: req.GetPreflight(),
		CanaryAddresses: req.GetCanaryAddresses(), StableAddresses: req.GetStableAddresses(), StepDuration: req.GetStepDuration(),
		Comparison: req.GetComparison(), ReplayUntil: req.GetReplayUntil(), DryRun: req.GetDryRun(),
		Rehearsal: req.GetRehearsal(), Site: req.GetSite(), AfterPromotion: req.GetAfterPromotion(), Tests: req.GetTests(),
	}
	var reply *pluginv1.EvaluateReply
	do := func(ctx context.Context, conn grpc.ClientConnInterface) error {
		reply = new(pluginv1.EvaluateReply)
		return conn.Invoke(ctx, pluginv1.Analysis_Evaluate_FullMethodName, send, reply, evaluateOptions...)
	}
	var who plugins.Identity
	var err error
	if within := time.Duration(q.GetTimeoutMs())*time.Millisecond + replySlack; within > plugins.EvaluateDeadline && f.host != nil {
		who, err = f.host.CallWithin(ctx, within, id, in, "Evaluate", do)
	} else {
		who, err = f.caller.Call(ctx, id, in, "Evaluate", do)
	}
	if err != nil {
		return fail(err)
	}
	reply.Detail, reply.Evidence = who.Redact(reply.Detail), who.RedactBytes(reply.Evidence)
	m, flaw, bad := check(q, reply)
	if bad != nil {
		return fail(f.caller.Reject(id, bad.reason, bad.detail))
	}
	if f.host != nil && flaw != "" {
		f.host.Repaired(id, flaw)
	}
	if f.host != nil && m.Failed {
		f.host.Failed(id, m.Detail)
	}
	m.PrivateState = !bytes.Equal(m.State, who.RedactBytes(m.State))
	if m.Verdict == breach {
		m.Differences = differencesOf(reply, who.Redact)
		m.DroppedDifferences = len(m.Differences) < len(reply.Differences)
		if m.DroppedDifferences {
			m.Detail = line.Of(m.Detail, MaxDetail-len("; "+cannotAccept)) + "; " + cannotAccept
		}
		if f.host != nil && m.DroppedDifferences {
			f.host.Repaired(id, cannotAccept)
		}
	}
	m.Plugin, m.Version, m.Digest = who.Name, who.Version, who.Digest
	return m, nil
}

// Available returns nil if the plugin accepts calls; see [plugins.Host.Available].
func (f *Facade) Available(plugin string) error {
	if f.host == nil {
		return nil
	}
	return f.host.Available(plugins.ID{Kind: plugins.KindAnalysis, Name: plugin})
}

// Preflight tries a query, if the plugin supports that, and returns an error only if
// the query can never succeed as it is.
func (f *Facade) Preflight(ctx context.Context, plugin string, req *pluginv1.EvaluateRequest) error {
	if m := f.PreflightResult(ctx, plugin, req); m.Invalid {
		return errors.New(m.Detail)
	}
	return nil
}

// PreflightResult returns the measurement behind Preflight. It is zero if there is none.
func (f *Facade) PreflightResult(ctx context.Context, plugin string, req *pluginv1.EvaluateRequest) (m Measurement) {
	if f.caller.Capable(plugins.ID{Kind: plugins.KindAnalysis, Name: plugin}, handshake.CapabilityPreflight) {
		req = proto.CloneOf(req)
		req.Preflight = true
		m, _ = f.Evaluate(ctx, plugin, req) // the rollout reports an unavailable plugin
	}
	return m
}

// OwnVerdict reports whether the plugin decides PASS and BREACH itself, so that
// a query for it needs no bound. It is known once the plugin was seen; call it
// after Validate.
func (f *Facade) OwnVerdict(plugin string) bool {
	return f.caller.Capable(plugins.ID{Kind: plugins.KindAnalysis, Name: plugin}, handshake.CapabilityVerdict)
}

// External reports whether a plugin is the user's own, as one that overrides a built-in is.
func (f *Facade) External(plugin string) bool {
	host, ok := f.caller.(lister)
	return ok && slices.ContainsFunc(host.Statuses(), func(p *donav1.PluginStatus) bool {
		return p.Kind == string(plugins.KindAnalysis) && p.Name == plugin && p.Source != string(plugins.SourceBuiltin)
	})
}

// Validate checks a configuration for the plugin. Errors: plugins.ErrUnknown,
// *plugins.ConfigError, and plugins.ErrAway when the plugin was never seen.
func (f *Facade) Validate(ctx context.Context, plugin string, config *structpb.Struct) error {
	return f.caller.Validate(ctx, plugins.ID{Kind: plugins.KindAnalysis, Name: plugin}, config)
}
