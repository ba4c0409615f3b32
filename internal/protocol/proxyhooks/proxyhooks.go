// Package proxyhooks declares the optional methods through which dona proxy gives the SDK's
// ingress more information than net/http does. The ingress finds them by type assertion, so each
// implementation must have a compile-time check.
package proxyhooks

// CancelNotifier is a request context that reports its cancellation without the allocations of
// context.AfterFunc.
type CancelNotifier interface {
	// OnCancel sets the one function that is called when the context ends; nil removes it.
	// The function must not block.
	OnCancel(func())
}

// MonitorDetector is a ResponseWriter that recognizes monitoring systems.
type MonitorDetector interface {
	// FromMonitor reports whether the request is a metrics scrape or a health probe.
	FromMonitor() bool
}

// ClientResolver is a ResponseWriter that knows the trusted proxies in front of it.
type ClientResolver interface {
	// ForwardedClient returns the address from which they received the request, or "".
	ForwardedClient() string
	// Bypassed reports whether they send some of that client's requests directly to the endpoints.
	Bypassed() bool
}

// BufferedBody is a response body that reads ahead.
type BufferedBody interface {
	// Buffered returns the number of bytes that can be read without waiting.
	Buffered() int
}

// QuietConn is a connection that can be checked without reading from it.
type QuietConn interface {
	// Quiet reports whether the connection is open and has nothing to read.
	Quiet() bool
}
