package dona

import (
	"context"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Request and decision types. Their fields and methods are documented in package [decide].
type (
	// Request holds the inputs of a decision: targeting key, attributes and allowed regions.
	Request = decide.Request
	// Attribute is a named request value for targeting rules. See [String].
	Attribute = decide.Attribute
	// Endpoint is an instance of a service.
	Endpoint = decide.Endpoint
	// Kind identifies what selected the variant, or why none was selected.
	Kind = decide.Kind
	// Decision describes which variant was selected for a request, and why.
	Decision = decide.Decision
	// Outcome is the result of a call: its success, latency and status code.
	Outcome = decide.Outcome
)

// The kinds of decision; see [decide.Kind].
const (
	KindFlagTargeting = decide.KindFlagTargeting
	KindFlagRollout   = decide.KindFlagRollout
	KindWeight        = decide.KindWeight
	KindOnlyVariant   = decide.KindOnlyVariant
	KindDenied        = decide.KindDenied
	KindUnavailable   = decide.KindUnavailable
	KindLastResort    = decide.KindLastResort
)

// String returns a string attribute.
func String(name, value string) Attribute { return decide.String(name, value) }

// Int returns an integer attribute.
func Int(name string, value int64) Attribute { return decide.Int(name, value) }

// Float returns a floating-point attribute.
func Float(name string, value float64) Attribute { return decide.Float(name, value) }

// Bool returns a boolean attribute.
func Bool(name string, value bool) Attribute { return decide.Bool(name, value) }

// Any returns an attribute for a scalar, a slice, a map or decoded JSON; see [decide.Any].
func Any(name string, value any) Attribute { return decide.Any(name, value) }

// NewContext returns a context that carries req. [Client.Transport] and package donagrpc use it
// to route the calls made with that context. Do not modify req's slices afterwards.
func NewContext(ctx context.Context, req Request) context.Context { return client.NewContext(ctx, req) }

// FromContext returns the request that ctx carries, or an empty one.
func FromContext(ctx context.Context) Request { return client.FromContext(ctx) }
