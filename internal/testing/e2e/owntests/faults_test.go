//go:build linux

package owntests

import (
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestFlakyTestPasses(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	s.launch("v2", "FAULT=flaky "+suite, "")
	if got := s.awaitPass("v2").GetFlaky(); !slices.Equal(got, []string{"cart > is sorted"}) {
		t.Errorf("the flaky tests are %q", got)
	}
	s.expectRuns("v1", "v2", "v1", "v2")
}

func TestThreeInstancesRunTheSuiteOnce(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	var instances []*shell.Process
	for i := range 3 {
		instances = append(instances, s.launch("v2", suite, fmt.Sprint("--id i", i)))
	}
	for _, p := range instances {
		p.WaitForOutput("endpoint registered")
	}
	if got := s.awaitPass("v2").GetPassed(); got != 3 {
		t.Errorf("%d tests passed", got)
	}
	s.expectRuns("v1", "v2")
}

// expectWaiting checks that a rollout neither passes nor fails, while visitors arrive.
func (s *shop) expectWaiting(visit func() string, version string) {
	s.Helper()
	for range 100 {
		visit()
	}
	s.expectNoVisitor(version)
	if r := s.rollout(); r.GetState() != donav1.RolloutStatus_STATE_PENDING {
		s.Errorf("the rollout is %v", r)
	}
}

func TestCrashOfTheRunnerDecidesNothing(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	visit := s.startProxy()
	s.launch("v2", `test -e ran && { echo out of memory; kill -9 $$; }; touch ran; `+suite, "")
	s.AwaitOutput("dona rollout status web", "wrote no report for v2")
	s.MustPrint(0, "out of memory", "dona rollout status web")
	s.expectWaiting(visit, "v2")
	s.expectRuns("v1")
}

// awaitHang returns a function that waits until the hanging test has been killed.
func (s *shop) awaitHang() (awaitEnd func()) {
	systest.Until(s, "the tests hang", func() bool { return s.Read("hanging") != "" })
	process := "/proc/" + s.Read("hanging") + "/cmdline"
	return func() {
		systest.Until(s, "the hanging test has ended", func() bool {
			command, _ := os.ReadFile(process) // empty for a zombie
			return len(command) == 0
		})
	}
}

func TestHangingRunnerEndsWithItsRollout(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	visit := s.startProxy()
	p := s.launch("v2", "FAULT=hang "+suite, "")
	awaitEnd := s.awaitHang()
	s.expectWaiting(visit, "v2")
	s.Sh("dona rollout abort web")
	awaitEnd()
	p.ExpectExit(6)
}

func TestRunnerStopsWithoutAHost(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	p := s.launch("v2", "FAULT=hang "+suite, "")
	awaitEnd := s.awaitHang()
	s.cluster.Hosts[0].Kill()
	p.WaitForOutput("no host has renewed the lease")
	awaitEnd()
	s.Must(s.cluster.Hosts[0].Start())
	s.awaitPass("v2")
	s.expectRuns("v1", "v2", "v1", "v2")
}

func TestAnotherInstanceTakesOver(t *testing.T) {
	s := newShop(t)
	s.startFirst("")
	first := s.launch("v2", "FAULT=hang "+suite, "--id a")
	awaitEnd := s.awaitHang()
	s.launch("v2", "FAULT=hang "+suite, "--id b").WaitForOutput("endpoint registered")
	first.Signal(syscall.SIGKILL)
	awaitEnd()
	s.awaitPass("v2")
	s.expectRuns("v1", "v2", "v1", "v2")
}

func TestMTLSUnderASharingList(t *testing.T) {
	s := newShop(t)
	s.startFirst("--mtls")
	s.Sh("dona share set web --consumer checkout; dona policy set web --plaintext=false")
	s.launch("bad", suite, "--mtls").ExpectExit(6)
	s.launch("v2", suite, "--mtls")
	s.awaitPass("v2")
	s.expectRuns("v1", "bad", "v1", "bad", "v1", "v2")
	for line := range strings.Lines(s.Read("requests.log")) {
		if !strings.HasSuffix(line, " @rehearsal\n") {
			t.Fatalf("a request had another caller: %s", line)
		}
	}
}

func TestRequestsNameTheSite(t *testing.T) {
	s := newShop(t)
	s.startFirst("--rehearse --rehearse-url https://shop.test")
	s.launch("bad", suite, "--rehearse --rehearse-url https://shop.test").ExpectExit(6)
	if log := s.Read("requests.log"); strings.Count(log, " /begin shop.test ") != 4 {
		t.Errorf("the servers got:\n%s", log)
	}
}

func TestSecretsStayOnTheInstance(t *testing.T) {
	s := newSandbox(t)
	var mu sync.Mutex
	var notifications string
	receiver := systest.Serve(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		notifications += string(body)
	})
	url := s.Write("webhook.url", "http://"+receiver)
	key := s.Write("webhook.key", base64.StdEncoding.EncodeToString([]byte("thirty-two bytes of signing key!")))
	receivers := fmt.Sprintf("receivers: [{name: ops, url: {file: %s}, signing_key: {file: %s}}, {name: chat, url: {file: %[1]s}, format: slack}]", url, key)
	s.startHost("notifications.file: " + s.Write("notifications.yaml", receivers) + "\n")
	s.startFirst("")
	s.Export("SHOP_KEY=sk_live_93e1b7")
	s.launch("bad", suite, "").ExpectExit(6)
	var sent string
	systest.Until(s, "the notification of the rollback", func() bool {
		mu.Lock()
		defer mu.Unlock()
		sent = notifications
		return strings.Contains(sent, "rollout.rollback")
	})
	s.Sh("dona attest fetch web --out audit")
	audit := s.contents("audit")
	if !strings.Contains(audit, "rollout.rollback") || strings.Contains(audit+sent, "the total is 41") {
		t.Errorf("the audit log lacks the rollback, or it or a notification has the message:\n%s\n%s", audit, sent)
	}
	s.MustPrint(0, "the total is 41 with [SHOP_KEY], [hidden] and sid=[hidden]", "dona rollout status web")

	host, instance := s.contents("host")+s.cluster.Hosts[0].Output(), s.contents("caches/dodona-test-reports")
	if !strings.Contains(host, "has the total for [SHOP_KEY]") {
		t.Error("the host's files do not have the results as text, so searching them proves nothing")
	}
	for _, secret := range []string{"sk_live_93e1b7", "login-5d20a8f3", "cookie-7c41e09b"} {
		if strings.Contains(host+audit+sent, secret) || !strings.Contains(instance, secret) {
			t.Errorf("%s has left the instance, or is not in its reports", secret)
		}
	}
}

// contents returns all files of a directory as one text.
func (s *shop) contents(dir string) string {
	var text strings.Builder
	s.Must(filepath.WalkDir(s.Path(dir), func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			data, _ := os.ReadFile(name) // the host may have deleted it
			text.Write(data)
		}
		return err
	}))
	return text.String()
}
