//go:build linux

package verdict

import (
	"context"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// nodePackages installs the npm packages of a directory in testdata, unless they are up to
// date, and returns its absolute path.
func nodePackages(t *testing.T, name string) string {
	systest.Tool(t, "node")
	npm := systest.Tool(t, "npm")
	dir, err := filepath.Abs(filepath.Join("testdata", name))
	systest.Must(t, err)
	wanted, err := os.Stat(dir + "/package.json")
	systest.Must(t, err)
	if installed, err := os.Stat(dir + "/node_modules/.package-lock.json"); err == nil && installed.ModTime().After(wanted.ModTime()) {
		return dir
	}
	install := exec.Command(npm, "install", "--prefer-offline", "--ignore-scripts", "--no-fund", "--no-audit", "--no-package-lock", "--loglevel=error", "--prefix", dir)
	if out, err := install.CombinedOutput(); err != nil {
		t.Skipf("missing tool: npm (npm install failed: %v: %.200s)", err, out)
	}
	return dir
}

// A nodeService is a Node.js application with its own proxy and the default rollout settings.
type nodeService struct {
	*systest.System
	t          *testing.T
	name, host string
	url        string // of the proxy
	health     string
	watch      *systest.Process

	traffic     context.Context
	stopTraffic func()
}

func startNodeService(t *testing.T, host *systest.Host, name, health string, proxyFlags ...string) *nodeService {
	address := host.System.Address()
	s := &nodeService{System: host.System, t: t, name: name, host: host.GRPC, url: "http://" + address, health: health}
	s.traffic, s.stopTraffic = context.WithCancel(t.Context())
	s.start("proxy", slices.Concat([]string{"proxy", "--service", name, "--listen", address}, proxyFlags)...)
	return s
}

func (s *nodeService) start(role string, args ...string) *systest.Process {
	return s.Start(s.name+"-"+role, []string{"DONA_HOST=" + s.host, "NO_UPDATE_CHECK=1"}, s.Program("dona"), args...)
}

func (s *nodeService) rollout(command string, flags ...string) (output string, code int) {
	args := append([]string{"rollout", command, s.name, "--timeout", "1m"}, flags...)
	return s.Exec([]string{"DONA_HOST=" + s.host}, s.Program("dona"), args...)
}

// run starts a version, with the given arguments for node.
func (s *nodeService) run(variant string, args ...string) {
	flags := []string{"run", s.name, "--variant", variant, "--health", s.health, "--health-timeout", "30s", "--", "node"}
	s.start(variant, slices.Concat(flags, args)...)
}

func (s *nodeService) awaitFirstVersion() {
	systest.Until(s.t, s.name+" to serve", func() bool {
		status, _ := systest.Get(s.url + s.health)
		return status == http.StatusOK
	})
}

// release starts v2 and watches it. On a busy machine, a new Node.js process can be much slower
// than a warm one, so latency is not compared.
func (s *nodeService) release(args ...string) {
	if output, code := s.rollout("accept", "--variant", "v2", "--difference", "slow", "--reason", "busy machine"); code != 0 {
		s.t.Fatalf("dona rollout accept exited with %d:\n%s", code, output)
	}
	s.run("v2", args...)
	s.watch = s.start("watch", "rollout", "watch", s.name, "--variant", "v2", "--max-wait", "15m")
}

// simulate starts clients at random times until the rollout ends, at most concurrent at a time.
func (s *nodeService) simulate(concurrent int, client func(ctx context.Context, random *rand.Rand)) {
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	for worker := range uint64(concurrent) {
		running.Go(func() {
			random := rand.New(rand.NewPCG(2, worker))
			for range maxVisits / concurrent {
				if !pause(s.traffic, random, time.Duration(concurrent)*meanArrival/2) {
					return
				}
				client(s.traffic, random)
			}
		})
	}
}

// expectResult waits for the end of the rollout, and matches the output of its watch.
func (s *nodeService) expectResult(pattern string) {
	s.t.Helper()
	for s.watch.PID() != 0 { // until --max-wait, which is longer than the harness waits
		time.Sleep(100 * time.Millisecond)
	}
	s.stopTraffic()
	output := s.watch.Output()
	s.t.Log("\n" + output)
	if !regexp.MustCompile(pattern).MatchString(output) {
		report, _ := s.rollout("report")
		s.t.Errorf("%s: the output above does not match %s\n%s", s.name, pattern, report)
	}
}
