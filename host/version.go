package host

import (
	"strings"

	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Version is the version of the host's source. It ends in -dev between releases.
const Version = plugin.SDKVersion

// buildVersion is reported to operators, plugins and other hosts.
var buildVersion = strings.TrimPrefix(buildinfo.Version(), "v")
