// Package proxycheck has the settings and concurrency rules of proxy checks that dona pool check
// shares with the host, and that are not part of the public Go API.
package proxycheck

import (
	"cmp"
	"context"
)

type (
	userAgentKey struct{}
	wholeListKey struct{}
)

// WithUserAgent sets the User-Agent of the proxy probe's requests. Empty selects the default.
func WithUserAgent(ctx context.Context, agent string) context.Context {
	return context.WithValue(ctx, userAgentKey{}, agent)
}

// UserAgent returns the User-Agent for a check.
func UserAgent(ctx context.Context) string {
	agent, _ := ctx.Value(userAgentKey{}).(string)
	return cmp.Or(agent, "dodona-probe")
}

// WithWholeList makes a source accept more proxies than an upstream can store.
func WithWholeList(ctx context.Context) context.Context {
	return context.WithValue(ctx, wholeListKey{}, true)
}

// WholeList reports whether ctx derives from [WithWholeList].
func WholeList(ctx context.Context) bool { return ctx.Value(wholeListKey{}) != nil }
