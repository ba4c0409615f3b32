package host

import (
	"strings"

	"github.com/dodona-project/dodona/sdk/plugin"
	"github.com/dodona-project/dodona/sdk/shared/buildinfo"
)

// Version is the version of the host's source. It ends in -dev between releases.
const Version = plugin.SDKVersion

// buildVersion is reported to operators, plugins and other hosts.
var buildVersion = strings.TrimPrefix(buildinfo.Version(), "v")
