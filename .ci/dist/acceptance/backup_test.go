//go:build linux && systemd

package acceptance

import (
	"strings"
	"testing"
)

// TestPackagedBackup follows the backup page with a host that requires a file beside dona.yaml.
func TestPackagedBackup(t *testing.T) {
	if !withApplications {
		t.Skip("requires DONA_TEST_APPS=1")
	}
	blocks := pageBlocks(t, "operations/backup.md", "A packaged host", "sh")
	backup, sameMachine, newMachine := blocks[0], blocks[1], blocks[2]
	old, next := newOfflineMachine(t), newOfflineMachine(t)
	old.sh(t, "dpkg --install dodona_*.deb; dona setup web --listen 127.0.0.1:8080")
	old.sh(t, strings.NewReplacer("notifications.yaml", "receivers.yml", "https://hooks.slack.com", "http://127.0.0.1:8080").Replace(guide(t, "Get notified")[0]))
	old.sh(t, "dona flag set web kept-flag --percent 10 --variant v2\n"+backup+sameMachine)
	local.run(t, "cp", "-r", old.dir+"/share/backup", next.dir+"/share/")
	next.sh(t, newMachine+"dona setup web; dona store check; dona store release")
	for _, m := range []*machine{old, next} {
		m.await(t, "kept-flag", "dona", "flag", "list", "web")
	}
}
