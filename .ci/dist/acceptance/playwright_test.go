//go:build linux && systemd

package acceptance

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	previewPage     = "releases/control.md"
	approvalHeading = "Show a version to your team first"
	testsHeading    = "Run your tests before each release"
)

func previewGuide(t *testing.T, heading string) []string {
	return pageBlocks(t, previewPage, heading, "sh")
}

var playwright = flag.String("playwright", "", "absolute path of a node_modules directory with @playwright/test, for TestPlaywright")

// TestPlaywright runs the guide's CI job as it is written, with Django and Debian's Chromium.
//
//	make dist
//	npm install --prefix /tmp/e2e @playwright/test
//	go -C .ci/dist test -v -timeout 30m -tags systemd -run TestPlaywright ./acceptance -playwright /tmp/e2e/node_modules
func TestPlaywright(t *testing.T) {
	if *playwright == "" {
		t.Skip("requires -playwright")
	}
	s := &browserSuite{server: newNetwork(t).newMachine(t, 1), checkout: scratch(t)}
	thirdParty := startThirdParty(t)
	check(t, os.CopyFS(s.checkout, os.DirFS("testdata/notes")))
	check(t, os.Symlink(*playwright, s.checkout+"/node_modules"))
	s.server.sh(t, guide(t, "Set up the server")[0]+"dona setup web --access-log")
	s.server.write(t, "/srv/web/v1/app.py", readFile(t, "testdata/notes/app.py"))
	local.run(t, "sh", "-ec", "cd $0; mkdir build; cp app.py build; touch build/broken", s.checkout)
	s.server.sh(t, manualSteps(t, "Start the first version")[0]+previewGuide(t, approvalHeading)[0])

	configs := pageBlocks(t, previewPage, testsHeading, "ts")
	withCookie := configs[0]
	withHeader := regexp.MustCompile(`(?m)^  use: .*\n`).ReplaceAllLiteralString(withCookie, configs[1])
	for _, c := range []struct{ version, config string }{{"v2", withHeader}, {"v3", withCookie}} {
		out, err := s.release(t, c.version, c.config)
		if err == nil || !strings.Contains(out, "Could not save") || !strings.Contains(out, "ROLLED_BACK") {
			t.Fatalf("the test did not stop %s: %v", c.version, err)
		}
		if n := thirdParty.Swap(0); (n > 0) != (c.config == withCookie) {
			t.Errorf("the third party got %d requests from %s", n, c.version)
		}
	}
	check(t, os.Remove(s.checkout+"/build/broken"))
	if out, err := s.release(t, "v4", withCookie); err != nil || !strings.Contains(out, "PROMOTED") {
		t.Errorf("the healthy version was not released: %v", err)
	}
}

// startThirdParty counts the requests for another site, none of which may have the token.
func startThirdParty(t *testing.T) *atomic.Int32 {
	var requests atomic.Int32
	listener, err := net.Listen("tcp", "10.0.0.253:443")
	check(t, err)
	site := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		if r.Header.Get("Cookie")+r.Header.Get("Dona-Preview") != "" {
			t.Errorf("the third party got %v", r.Header)
		}
	})}}
	site.StartTLS()
	t.Cleanup(site.Close)
	return &requests
}

type browserSuite struct {
	server   *machine
	checkout string
}

// release runs the job, and requires that only this version gets its requests, without the token.
func (s *browserSuite) release(t *testing.T, version, config string) (string, error) {
	check(t, os.WriteFile(s.checkout+"/preview.config.ts", []byte(config), 0o644))
	prelude := fmt.Sprintf(`ssh() { shift; echo "$1" >>commands; %q run %q sh -c "$*"; }
		: >commands; trap 'printf %%s "${cookie#*=}" >token' EXIT
		`, s.server.script, s.server.dir)
	job := local.with("env", "-i", "-C", s.checkout, "PATH="+os.Getenv("PATH"), "HOME="+scratch(t), "version="+version, "sh", "-c")
	out, err := job.tryWithin(15*time.Minute, prelude+previewGuide(t, testsHeading)[0])
	t.Log(out)
	if n := strings.Count(readFile(t, s.checkout+"/commands"), "dona"); n > 6 {
		t.Errorf("the job ran dona %d times", n)
	}
	requests := s.server.sh(t, "cat /var/lib/web/requests; rm /var/lib/web/requests")
	t.Logf("the application got %d requests", strings.Count(requests, "\n"))
	if !strings.Contains(requests, version+" POST /note") {
		t.Errorf("the test did not save on %s", version)
	}
	for line := range strings.Lines(requests) {
		if !strings.HasPrefix(line, version+" ") {
			t.Errorf("another version got a request: %s", line)
		}
	}
	if strings.Contains(out+requests+s.server.sh(t, "journalctl --no-pager"), readFile(t, s.checkout+"/token")) {
		t.Error("the token is in a log, or reached the application")
	}
	return out, err
}
