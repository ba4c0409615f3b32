// Package notes lets host/pool/supply read a part of a proxylist.Entry that is not public API.
package notes

import "github.com/dodona-project/dodona/host/pool/secret"

// Logins returns the ignored notes of an entry, and of its duplicates, that could also be logins.
// Package proxylist sets it.
var Logins func(entry any) []secret.Credential
