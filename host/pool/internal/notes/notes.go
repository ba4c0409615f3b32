// Package notes lets host/pool/supply use the parts of list entries that are not public API.
package notes

import "github.com/dodona-project/dodona/host/pool/secret"

// Logins returns the ignored notes of an entry, and of its duplicates, that could also be logins.
// Package proxylist sets it.
var Logins func(entry any) []secret.Credential

// SetLine records the source line of a *pool.Listed. Package pool sets it.
var SetLine func(listed any, line int)
