//go:build linux

package instances

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// countingEndpoint registers a server that delays each response, and returns its count of requests.
func (s *sandbox) countingEndpoint(id string, delay time.Duration, flags string) *atomic.Int64 {
	count := new(atomic.Int64)
	address := systest.Serve(s, func(http.ResponseWriter, *http.Request) {
		count.Add(1)
		time.Sleep(delay)
	})
	s.Background(id, "dona register web --identity id-web --id %s --variant v1 --address %s %s", id, address, flags).WaitForOutput("endpoint registered")
	return count
}

// startRequester starts a proxy, and returns a function that sends it one request.
func (s *sandbox) startRequester() func() {
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front).WaitForOutput("listening")
	return func() {
		if status, body := systest.Get("http://" + front); status != http.StatusOK {
			s.Fatalf("a request failed: %d %s", status, body)
		}
	}
}

func TestPeakEWMAAvoidsASlowEndpointAndTriesItAgain(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("web")
	s.Sh("dona policy set web --strategy peak-ewma")
	fast, slow := s.countingEndpoint("fast", 0, ""), s.countingEndpoint("slow", 300*time.Millisecond, "")
	s.ExpectEndpoints(2, 0)
	request := s.startRequester()
	systest.UntilWithin(s, 5*time.Minute, "1000 requests, and a second one to the slow endpoint", func() bool {
		for range 10 {
			request()
		}
		return fast.Load() >= 1000 && slow.Load() >= 2 || slow.Load() > 100
	})
	t.Logf("the fast endpoint got %d requests, and the slow one %d", fast.Load(), slow.Load())
	if 20*slow.Load() >= fast.Load()+slow.Load() {
		t.Error("the slow endpoint got at least 5%")
	}
}

func TestLocalFirstPrefersTheEndpointsThatMatch(t *testing.T) {
	s := newSandbox(t)
	plugin := systest.Build(t, "examples/plugins/local-first")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Sh("dona plugin install --lock %s", plugin)
	s.UntilPrinted("local-first", "dona plugin list")
	const set = "dona policy set web --strategy local-first --strategy-config "
	s.ExpectFailure(set+`'{"region":"eu","where":"zoen == 1"}'`, "unknown name zoen")
	s.Sh(set + `'{"region":"eu","where":"labels.tier != \"spot\""}'`)
	preferred := s.countingEndpoint("preferred", 0, "--region eu")
	spot := s.countingEndpoint("spot", 0, "--region eu --label tier=spot")
	remote := s.countingEndpoint("remote", 0, "--region us")
	systest.Until(s, "a plan for all three", func() bool { return len(s.WebStatus().GetConfig().GetPlan().GetWeights()) == 2 })
	request := s.startRequester()
	for range 100 {
		request()
	}
	if preferred.Load() != 100 {
		t.Errorf("the requests went to preferred %d, spot %d, remote %d", preferred.Load(), spot.Load(), remote.Load())
	}

	s.Sh(set + `'{"region":"eu","where":"labels.tier == \"none\""}'`)
	systest.Until(s, "requests to the others, because no endpoint matches", func() bool {
		request()
		return spot.Load() > 0 && remote.Load() > 0
	})
}
