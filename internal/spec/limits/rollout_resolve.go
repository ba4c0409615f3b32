package limits

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/explore"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A rollout's settings have two forms. The written form has only what a user chose, and lists those
// fields in overrides. The resolved form has the defaults too, and the gate's check. A stored
// template is resolved, and keeps its overrides.

// Gates besides comparegate.Name. The sequential gate is the analysis provider of that name.
const (
	ThresholdGate  = "threshold"
	SequentialGate = "sequential"
)

// Paths in overrides that need special treatment.
const (
	ChecksField   = "analysis"
	GateField     = "gate"
	MaxErrorField = "max_error_percent" // with max_error_fraction

	minRequestsField = "min_requests"
)

// StoredSettingsTrailer is the gRPC trailer in which StartRollout and StartDeployment report how
// the service's stored settings apply.
const StoredSettingsTrailer = "dona-stored-settings-bin"

// Overrides reports whether r, which may be nil, lists a field as written.
func Overrides(r *donav1.StartRolloutRequest, field string) bool {
	return slices.Contains(r.GetOverrides().GetPaths(), field)
}

// Override lists fields of r as written, and returns r.
func Override(r *donav1.StartRolloutRequest, fields ...string) *donav1.StartRolloutRequest {
	paths := slices.Concat(r.Overrides.GetPaths(), fields)
	slices.Sort(paths)
	r.Overrides = &fieldmaskpb.FieldMask{Paths: slices.Compact(paths)}
	return r
}

// Omit removes a field from the written ones.
func Omit(r *donav1.StartRolloutRequest, field string) {
	r.Overrides.Paths = slices.DeleteFunc(r.Overrides.Paths, func(path string) bool { return path == field })
}

// DefaultTemplate returns the resolved settings of a service whose users have chosen nothing.
func DefaultTemplate() *donav1.StartRolloutRequest { return ResolveRollout(nil, nil) }

// ResolveRollout starts from the host's defaults, and applies the stored settings and then the
// request. Both are in the written form, or nil. The caller validates the result.
func ResolveRollout(stored, request *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	r := Override(&donav1.StartRolloutRequest{
		Service: request.GetService(), CanaryVariant: request.GetCanaryVariant(), StableVariant: request.GetStableVariant(),
		Supersede: request.GetSupersede(), Retry: request.GetRetry(), ShareLimit: request.GetShareLimit(),
	})
	for _, s := range RolloutSettings(r) {
		if s.Filled {
			s.SetDefault()
		}
	}
	copyWritten(r, stored)
	if chosen := withImplied(request); chosen != nil {
		copyWritten(r, chosen)
		required := cmp.Or(requiredGate(chosen), r.Gate)
		if !Overrides(chosen, GateField) && r.Gate != comparegate.Name && r.Gate != required {
			Omit(r, GateField) // the stored gate cannot be used with the request
		}
	}
	if !Overrides(r, GateField) {
		r.Gate = cmp.Or(requiredGate(r), comparegate.Name)
	}
	resolveLimits(r)
	return WithGate(r)
}

// copyWritten sets the fields that from lists in its overrides.
func copyWritten(to, from *donav1.StartRolloutRequest) {
	paths := from.GetOverrides().GetPaths()
	Override(to, paths...)
	if slices.Contains(paths, MaxErrorField) {
		to.MaxErrorFraction = from.MaxErrorFraction
	}
	source, target := proto.CloneOf(from).ProtoReflect(), to.ProtoReflect()
	for _, path := range paths {
		switch field := target.Descriptor().Fields().ByName(protoreflect.Name(path)); {
		case field == nil:
		case source.Has(field):
			target.Set(field, source.Get(field))
		default:
			target.Clear(field)
		}
	}
}

// withImplied returns only the written settings of a request, and those that follow from them.
func withImplied(request *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	if request == nil {
		return nil
	}
	r := &donav1.StartRolloutRequest{}
	copyWritten(r, request)
	convertSteps(r)
	explore.ImplyRehearsal(r)
	if r.GetBakeSeconds() > 0 {
		r.Rehearse = cmp.Or(r.Rehearse, new(true))
	}
	if r.Rehearse != nil {
		Override(r, "rehearse")
	}
	return r
}

// convertSteps replaces steps, which has whole percents, with a schedule.
func convertSteps(r *donav1.StartRolloutRequest) {
	if len(r.Steps) == 0 {
		return
	}
	for _, percent := range r.Steps {
		r.Schedule = append(r.Schedule, &donav1.RolloutStep{BasisPoints: 100 * min(percent, 101)}) // too large, without an overflow
	}
	r.Steps = nil
	Omit(r, "steps")
	Override(r, "schedule")
}

// requiredGate returns the gate that the other settings call for, or "".
func requiredGate(r *donav1.StartRolloutRequest) string {
	switch gate := GateOfChecks(r); {
	case r.GetBakeSeconds() > 0:
		return comparegate.Name
	case gate != ThresholdGate:
		return gate
	}
	return ""
}

// resolveLimits removes the default limits of the other gates from the compare gate.
func resolveLimits(r *donav1.StartRolloutRequest) {
	switch {
	case r.Gate == comparegate.Name:
		if !Overrides(r, MaxErrorField) {
			r.MaxErrorPercent = comparegate.NoErrorLimit
		}
		if Overrides(r, minRequestsField) {
			r.MinRequests = max(r.MinRequests, 1) // with every gate, a written 0 requires one request in each step
		} else {
			r.MinRequests = comparegate.NoStepMinimum
		}
	case comparegate.SelectedAsAdvisory(r): // only the compare gate collects one, so it gets the named gate's limits
		r.Analysis = WithGate(r).Analysis
		r.Gate = comparegate.Name
		Override(r, MaxErrorField, minRequestsField)
	}
}

// GateOfChecks returns the gate that the checks of r select.
func GateOfChecks(r *donav1.StartRolloutRequest) string {
	switch {
	case slices.ContainsFunc(r.GetAnalysis(), comparegate.IsCheck):
		return comparegate.Name
	case slices.ContainsFunc(r.GetAnalysis(), isSequential):
		return SequentialGate
	}
	return ThresholdGate
}

func isSequential(q *donav1.AnalysisQuery) bool { return q.GetProvider() == SequentialGate }

// gateCheck returns the check that runs a gate's plugin, or nil.
func gateCheck(gate string) *donav1.AnalysisQuery {
	switch gate {
	case comparegate.Name:
		return comparegate.Query()
	case SequentialGate:
		return &donav1.AnalysisQuery{Name: "error rate", Provider: SequentialGate, NoMaxValue: true}
	}
	return nil
}

// WithGate returns a copy of r with both its gate and the gate's check, of which a request needs
// only one. It changes no other setting.
func WithGate(r *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	r = proto.CloneOf(cmp.Or(r, &donav1.StartRolloutRequest{}))
	selected := GateOfChecks(r)
	r.Gate = cmp.Or(r.Gate, selected)
	hasCheck := r.Gate == selected || r.Gate == SequentialGate && slices.ContainsFunc(r.Analysis, isSequential)
	if check := gateCheck(r.Gate); check != nil && !hasCheck {
		r.Analysis = append(r.Analysis, check)
	}
	return r
}

// WrittenSettings reverses [ResolveRollout] for a template, which may be nil. A value that differs
// from its default counts as written, because older templates have no overrides, and the host
// changes some settings by itself.
func WrittenSettings(template *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	if template == nil {
		return nil
	}
	r := Override(proto.CloneOf(template))
	convertSteps(r)
	r.Analysis = slices.DeleteFunc(r.Analysis, func(q *donav1.AnalysisQuery) bool { return proto.Equal(q, gateCheck(r.Gate)) })
	if len(r.Analysis) > 0 {
		Override(r, ChecksField)
	}
	if r.Gate != cmp.Or(requiredGate(r), comparegate.Name) {
		Override(r, GateField)
	}
	defaults := ResolveRollout(nil, Override(&donav1.StartRolloutRequest{Gate: r.Gate}, GateField))
	for _, s := range RolloutSettings(r) {
		if !SameSetting(r, defaults, s.Field) {
			Override(r, s.Field)
		}
	}
	written := &donav1.StartRolloutRequest{Service: r.Service}
	copyWritten(written, r)
	return written
}

// SameSetting reports whether a and b have the same value for a setting's field.
func SameSetting(a, b *donav1.StartRolloutRequest, name string) bool {
	if name == MaxErrorField && a.GetMaxErrorFraction() != b.GetMaxErrorFraction() {
		return false
	}
	x, y := a.ProtoReflect(), b.ProtoReflect()
	field := x.Descriptor().Fields().ByName(protoreflect.Name(name))
	return x.Has(field) == y.Has(field) && x.Get(field).Equal(y.Get(field))
}

// ChosenSettings returns the settings of a written form that have a value. That excludes one that
// is written only to unset it, such as an empty list.
func ChosenSettings(written *donav1.StartRolloutRequest) []RolloutSetting {
	if written == nil {
		return nil
	}
	return slices.DeleteFunc(RolloutSettings(written), func(s RolloutSetting) bool {
		unset := !s.Filled && SameSetting(written, &donav1.StartRolloutRequest{}, s.Field)
		return unset || !Overrides(written, s.Field)
	})
}
