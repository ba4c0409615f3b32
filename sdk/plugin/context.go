package plugin

import (
	"context"

	"github.com/hashicorp/go-hclog"
)

type callKey struct{}

// call is the context of a handler's call, and what it can be asked for.
type call struct {
	context.Context

	logger    hclog.Logger // the plugin's
	instance  string
	rolloutID string
	config    any
}

// Value returns the call itself for callKey.
func (c *call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.Context.Value(key)
}

func fromContext(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// Logger returns a logger that writes to the host's log, with the plugin's name and the call's
// instance and rollout. Outside a call it returns a logger that discards everything.
func Logger(ctx context.Context) hclog.Logger {
	c := fromContext(ctx)
	if c == nil || c.logger == nil {
		return hclog.NewNullLogger()
	}
	// Made here and not for every call: most calls log nothing.
	l := c.logger
	if c.instance != "" {
		l = l.With("instance", c.instance)
	}
	if c.rolloutID != "" {
		l = l.With("rollout", c.rolloutID)
	}
	return l
}

// Instance returns the ID of the call's instance, or "" outside a call. An instance is one use
// of the plugin with one configuration; a process serves many.
func Instance(ctx context.Context) string {
	if c := fromContext(ctx); c != nil {
		return c.instance
	}
	return ""
}

// RolloutID returns the ID of the rollout that an analysis call is for, or "" for other calls.
func RolloutID(ctx context.Context) string {
	if c := fromContext(ctx); c != nil {
		return c.rolloutID
	}
	return ""
}

// Config returns the configuration of the call's instance. T must be the parameter type of the
// plugin's Configure method; otherwise, and outside a call, Config returns false. The
// instance's calls share the value, so do not modify it.
func Config[T any](ctx context.Context) (T, bool) {
	if c := fromContext(ctx); c != nil {
		if config, ok := c.config.(T); ok {
			return config, true
		}
	}
	var none T
	return none, false
}
