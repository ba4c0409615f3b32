// Package dodona has no API. It embeds the sources that dona plugin new copies into a new plugin,
// because go:embed reaches only the files in and below a package's own directory.
package dodona

import (
	"embed"

	"github.com/dodona-project/dodona/internal/pluginsources"
)

// sources has the protocol, the Go SDK and the conformance suite with every package that they
// import, and the protocol's implementations in Python and Node.js.
//
//go:embed go.mod go.sum
//go:embed proto/controlplane/v1 proto/dona/v1 proto/plugin/v1
//go:embed sdk/plugin sdk/worker/fault
//go:embed plugins/*.go plugins/analysis plugins/probe plugins/strategy plugins/plugintest
//go:embed plugins/image plugins/internal plugins/lock plugins/restrict plugins/runner plugins/trial
//go:embed internal/routing/hash internal/routing/plan internal/spec/placeholder internal/spec/querylint
//go:embed internal/protocol/differences.go internal/protocol/handshake internal/protocol/schema
//go:embed internal/process/backoff internal/process/buildinfo internal/process/childproc internal/process/socketdir
//go:embed internal/process/filelock internal/process/proctree
//go:embed internal/text/atomicfile internal/text/line internal/text/secretfile internal/text/semver
//go:embed internal/text/textfile internal/text/units internal/text/yamldoc
//go:embed examples/plugins/order-value/dodona/*.py
//go:embed examples/plugins/node-http/dodona/*.js examples/plugins/node-http/package.json
var sources embed.FS

func init() {
	pluginsources.FS = sources
}
