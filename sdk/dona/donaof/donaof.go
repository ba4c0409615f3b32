// Package donaof is an OpenFeature provider for a service's flags, for use with
// github.com/open-feature/go-sdk.
//
// A value flag returns its typed value, or its default if nothing matches or it is disabled. A
// routing flag returns the name of a variant that has an eligible endpoint, parsed as the
// requested type or mapped by [Config.Values]. Otherwise the caller's default applies.
//
// The targeting key becomes the request's unit, and evaluations that have one are recorded as
// exposures. The other entries of the evaluation context become attributes, as in
// [dona.Any]. The reasons are:
//
//	STATIC           the flag has no rules and selects the same variant for everyone
//	TARGETING_MATCH  a rule matched
//	SPLIT            the unit is within the flag's percentage
//	DEFAULT          no rule matched, so the variant for everyone else or a default applies
//	DISABLED         the flag is disabled
//	STALE            the flag was evaluated, but the client is not in sync with any host
//	ERROR            see the error code
//
// The error codes are FLAG_NOT_FOUND, TYPE_MISMATCH, PROVIDER_NOT_READY and:
//
//	INVALID_CONTEXT  the targeting key is invalid (see dona.ErrUnit), or is not a string and the result depends on it
//	PROVIDER_FATAL   the service name is invalid, or the client is closed
//	PARSE_ERROR      this client cannot evaluate the flag's definition
//	GENERAL          the variant cannot serve or is not in Config.Values, or ctx is done
package donaof

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	of "github.com/open-feature/go-sdk/openfeature"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Config configures a [Provider]. The zero value is ready to use.
type Config struct {
	// Values maps a routing flag and a variant to the value to return. Numbers can have any Go
	// type. List every variant that the flag can select. Other flags return variant names.
	Values map[string]map[string]any
	// Request converts an evaluation context to a request, for example to set regions; nil =
	// the conversion that the package documentation describes.
	Request func(of.FlattenedContext) dona.Request
	// InitTimeout limits the wait for the first snapshot if the context has no deadline.
	// 0 = 10 s; a negative value waits indefinitely.
	InitTimeout time.Duration
}

// Provider evaluates the flags of one service. It is safe for concurrent use.
type Provider struct {
	service *dona.Service
	config  Config
	events  chan of.Event
	watch   watch
}

var (
	_ of.FeatureProvider          = (*Provider)(nil)
	_ of.ContextAwareStateHandler = (*Provider)(nil)
	_ of.EventHandler             = (*Provider)(nil)
)

// New returns a provider for a service. You remain responsible for closing its client.
func New(service *dona.Service, config Config) *Provider {
	if config.Request == nil {
		config.Request = request
	}
	return &Provider{service: service, config: config, events: make(chan of.Event, 16)}
}

// Metadata returns the provider's name, "dona".
func (p *Provider) Metadata() of.Metadata { return of.Metadata{Name: "dona"} }

// Hooks returns nil: the provider has no hooks.
func (p *Provider) Hooks() []of.Hook { return nil }

// BooleanEvaluation returns a boolean value, or reads true, on, false or off from a
// routing variant's name.
func (p *Provider) BooleanEvaluation(ctx context.Context, flag string, otherwise bool, c of.FlattenedContext) of.BoolResolutionDetail {
	return evaluate(ctx, p, flag, otherwise, c, boolean)
}

// StringEvaluation returns a string value or a routing variant's name.
func (p *Provider) StringEvaluation(ctx context.Context, flag string, otherwise string, c of.FlattenedContext) of.StringResolutionDetail {
	return evaluate(ctx, p, flag, otherwise, c, text)
}

// FloatEvaluation returns a number, or reads one from a routing variant's name.
func (p *Provider) FloatEvaluation(ctx context.Context, flag string, otherwise float64, c of.FlattenedContext) of.FloatResolutionDetail {
	return evaluate(ctx, p, flag, otherwise, c, float)
}

// IntEvaluation returns an integer, or reads one from a routing variant's name.
func (p *Provider) IntEvaluation(ctx context.Context, flag string, otherwise int64, c of.FlattenedContext) of.IntResolutionDetail {
	return evaluate(ctx, p, flag, otherwise, c, integer)
}

// ObjectEvaluation returns a JSON value or an object from Config.Values. The
// value is shared and must not be changed.
func (p *Provider) ObjectEvaluation(ctx context.Context, flag string, otherwise any, c of.FlattenedContext) of.InterfaceResolutionDetail {
	return evaluate(ctx, p, flag, otherwise, c, object)
}

func evaluate[T any](ctx context.Context, p *Provider, flag string, otherwise T, c of.FlattenedContext, read func(any, bool) (T, bool)) of.GenericResolutionDetail[T] {
	out := of.GenericResolutionDetail[T]{Value: otherwise}
	fail := func(err of.ResolutionError) of.GenericResolutionDetail[T] {
		out.Reason, out.ResolutionError = of.ErrorReason, err
		return out
	}
	req := p.config.Request(c)
	e, err := p.service.Flag(ctx, flag, req)
	switch {
	case errors.Is(err, dona.ErrNoFlag):
		return fail(of.NewFlagNotFoundResolutionError(err.Error()))
	case errors.Is(err, dona.ErrNoData):
		return fail(of.NewProviderNotReadyResolutionError(err.Error()))
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return fail(of.NewGeneralResolutionError(err.Error()))
	case errors.Is(err, dona.ErrUnit) && req.Unit == bucket.UnknownUnit:
		return fail(of.NewInvalidContextResolutionError("flag " + flag + " depends on the targeting key, which must be a string"))
	case errors.Is(err, dona.ErrUnit):
		return fail(of.NewInvalidContextResolutionError("the targeting key must be a valid string: " + err.Error()))
	case err != nil: // no other try helps
		return fail(of.NewProviderFatalResolutionError(err.Error()))
	}
	out.FlagMetadata = of.FlagMetadata{"dona.config.version": fmt.Sprint(e.ConfigVersion)}
	if e.Reason == donav1.Reason_REASON_ERROR {
		problem := fmt.Sprintf("flag %s of service %s: %s", flag, p.service.Name(), e.Problem)
		if e.Broken {
			return fail(of.NewParseErrorResolutionError(problem))
		}
		return fail(of.NewGeneralResolutionError(problem))
	}
	out.Reason = of.Reason(flagrule.OpenFeatureReason(e.Reason, e.Everyone, e.Ruled, e.Stale))
	if e.Value != nil {
		got, ok := read(e.Value.Any(), true)
		if !ok {
			return fail(of.NewTypeMismatchResolutionError(fmt.Sprintf("flag %s has the value %.64s, which is not of the requested type", flag, e.Value.JSON())))
		}
		out.Value, out.Variant = got, e.Variant
		return out
	}
	if e.Variant == "" {
		return out
	}
	var value any = e.Variant
	values, mapped := p.config.Values[flag]
	if mapped {
		var there bool
		if value, there = values[e.Variant]; !there {
			return fail(of.NewGeneralResolutionError(fmt.Sprintf("flag %s selects variant %s, which is missing from Config.Values", flag, e.Variant)))
		}
	}
	got, ok := read(value, mapped)
	if !ok {
		return fail(of.NewTypeMismatchResolutionError(fmt.Sprintf("flag %s selects variant %s, whose value %v is not of the requested type; request another type or set the value in Config.Values", flag, e.Variant, value)))
	}
	out.Value, out.Variant = got, e.Variant
	return out
}

// request is the default of Config.Request.
func request(c of.FlattenedContext) dona.Request {
	var req dona.Request
	for name, v := range c {
		if name == of.TargetingKey {
			if key := reflect.ValueOf(v); key.Kind() == reflect.String {
				req.Unit = key.String()
			} else if v != nil {
				req.Unit = bucket.UnknownUnit
			}
			continue
		}
		req.Attributes = append(req.Attributes, dona.Any(name, v))
	}
	return req
}

func boolean(v any, mapped bool) (bool, bool) {
	if b, ok := v.(bool); ok || mapped {
		return b, ok
	}
	switch name, _ := v.(string); strings.ToLower(name) {
	case "true", "on":
		return true, true
	case "false", "off":
		return false, true
	}
	return false, false
}
