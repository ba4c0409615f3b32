//go:build linux

package apps

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestTwoTabs(t *testing.T) {
	requireTarget(t)
	requireOnlyLoopback(t)
	t.Run(nextjs.name, sendFromOlderTab) // so that RUN selects it like a release
}

// A user writes a message on v1, opens a second tab on the canary, and then sends the message.
func sendFromOlderTab(t *testing.T) {
	cluster := startHost(t, "")
	app := nextjs
	app.visit = readShop
	s := startSite(t, cluster, "", app, change{name: "two-tabs"})

	// A clean build has a key of its own, and so other action IDs.
	s.app.build = `"$TESTDATA/build-once" .next NEXT_SERVER_ACTIONS_ENCRYPTION_KEY=b25seS1mb3ItdGVzdHMtMg== NEXT_PUBLIC_VERSION=v2 NEXT_PUBLIC_API=$SITE next build`
	next := s.build("v2", app.new, change{})
	s.MustDona("rollout start --stable v1 --canary v2 --steps 0:1s:approve,100:1h", s.name)
	s.run(next)
	systest.Until(t, "the step at 0%", func() bool {
		return bytes.Contains(s.MustDona("rollout status", s.name), []byte("PAUSED"))
	})

	script, err := filepath.Abs("testdata/two-tabs.mjs")
	systest.Must(t, err)
	user := s.newVisitor(s.proxy)
	browser := s.Start("two-tabs", []string{"HOME=" + s.Path()}, systest.Tool(t, "node"), script,
		install(t, puppeteer), systest.Tool(t, "chromium-headless-shell"), user.proxy, user.url("/contact"))
	browser.WaitForOutput("typed")
	s.MustDona("rollout approve", s.name)
	browser.WaitForOutput("sent with status 200")

	s.versions[1].WaitForOutput("Failed to find Server Action")
	inbox, err := os.ReadFile(s.Path(s.name, "v1", "inbox.txt"))
	systest.Must(t, err)
	if string(inbox) != "my draft\n" {
		t.Errorf("v1 saved %q, want the draft once", inbox)
	}
}
