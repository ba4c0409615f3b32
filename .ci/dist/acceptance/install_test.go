//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

// TestWebsiteWithoutSetup installs a host as the installation page says, and runs an application on the same machine.
func TestWebsiteWithoutSetup(t *testing.T) {
	const (
		heading = "Packages and systemd"
		sudo    = `sudo() { if [ "$1" = -u ]; then runuser -u "$2" -- "${@:3}"; else "$@"; fi; }; `
		admin   = "export DONA_IDENTITY=/var/lib/dona/admin/operator; "
	)
	m := newOfflineMachine(t)
	m.sh(t, sudo+strings.Replace(pageBlocks(t, "install.md", heading, "sh")[0], "dist/dodona_0.10.0_amd64", "dodona_*", 1))

	m.write(t, "/etc/systemd/system/dona-host.service.d/ready.conf", pageBlocks(t, "install.md", heading, "ini")[0])
	m.sh(t, "systemctl daemon-reload; systemctl restart dona-host; : </dev/tcp/127.0.0.1/7600")

	m.sh(t, admin+"dona svid token create --service web --uses 3 >web.token; cp $DONA_IDENTITY/bundle.pem .")
	m.write(t, "/srv/web/v2/app.py", application)
	m.sh(t, strings.Replace(manualSteps(t, "Without dona setup")[0], "dona-1.example.com:7600,dona-2.example.com:7600", "127.0.0.1:7600", 1))
	m.await(t, "v2\n", "bash", "-ec", admin+"dona status web --stable")
}
