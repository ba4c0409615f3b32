package host

import (
	"strings"

	"github.com/dodona-project/dodona/sdk/shared/buildinfo"
)

// Version is the version that the host reports if its build recorded none.
const Version = "0.1.0"

// buildVersion is reported to operators, plugins and other hosts.
var buildVersion = strings.TrimPrefix(buildinfo.VersionOr(Version), "v")
