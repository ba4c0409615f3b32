// Package shipcheck has what dona ship and dona proxy must agree on for the request with which a
// release ends.
package shipcheck

import "slices"

// UserAgent identifies the request, so that the proxy does not report it as a visitor's.
const UserAgent = "dona-ship"

// unavailableBodies are the proxy's own responses to a GET that have status 503. A proxy of an earlier
// release may still be running, and marks them in no other way.
var unavailableBodies = []string{"no endpoint can serve this request\n", "stream closed; reconnect\n", "too many requests in progress\n"}

// MaxBody is more than the length of those responses.
const MaxBody = 64

// IsFromProxy reports whether a response with status 503 and this body is the proxy's own, and not
// the application's.
func IsFromProxy(body string) bool { return slices.Contains(unavailableBodies, body) }
