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
//go:embed sdk/plugin sdk/internal/version sdk/worker/fault
//go:embed sdk/dona/internal/hash sdk/dona/plan
//go:embed sdk/shared/atomicfile sdk/shared/backend sdk/shared/secretfile sdk/shared/semver
//go:embed sdk/shared/textfile sdk/shared/units sdk/shared/yamldoc
//go:embed plugins/*.go plugins/analysis plugins/probe plugins/strategy plugins/plugintest
//go:embed plugins/image plugins/internal plugins/lock plugins/restrict plugins/runner plugins/watchdog
//go:embed internal/backoff internal/childproc internal/planweight internal/plugintrial internal/querylint internal/replay
//go:embed internal/socketdir
//go:embed examples/plugins/order-value/dodona/*.py
//go:embed examples/plugins/node-http/dodona/*.js examples/plugins/node-http/package.json
var sources embed.FS

func init() {
	pluginsources.FS = sources
}
