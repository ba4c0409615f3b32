package dona

import (
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ErrNoData means that the service has no snapshot yet, from a host or from the disk cache.
var ErrNoData = client.ErrNoData

// ErrClosed means that the client or registration is closed.
var ErrClosed = client.ErrClosed

// ErrNoFlag means that the service has no flag with that key, or that the host does not send it to
// this caller because it is server-only or depends on such a flag.
var ErrNoFlag = decide.ErrNoFlag

// ErrUnit means that a request's Unit is longer than 1,024 bytes or contains a zero byte.
var ErrUnit = bucket.ErrUnit

var (
	// ErrUpstreamTimeout means that an endpoint made no progress within the upstream timeout.
	ErrUpstreamTimeout = inflight.ErrTimeout
	// ErrUploadStalled, wrapped in a *RequestError, means that the request body stopped arriving.
	ErrUploadStalled = inflight.ErrUploadStalled
	// ErrVariantWithdrawn ends a stream that was closed because of WithStreamGrace, or
	// because a boundary, a sharing rule or a revocation now excludes its endpoint.
	ErrVariantWithdrawn = inflight.ErrWithdrawn
)

// Error types. Their fields and methods are documented in package [decide].
type (
	// DeniedError means that data residency rules exclude every endpoint.
	DeniedError = decide.DeniedError
	// UnavailableError means that no endpoint is usable, for a reason other than residency.
	UnavailableError = decide.UnavailableError
	// RequestError means that an HTTP request was invalid or its body could not be read.
	// It does not count against the endpoint.
	RequestError = decide.RequestError
)
