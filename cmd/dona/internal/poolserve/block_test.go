package poolserve

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// blockingVendor rejects every check for a while once it has more than limit connections.
type blockingVendor struct {
	limit    int
	duration time.Duration
	extends  bool // each rejected check restarts the block
	dead     int  // so many logins are always rejected

	mu     sync.Mutex
	active int
	until  time.Time
}

func (v *blockingVendor) admit(e proxylist.Entry) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	blocked := time.Now().Before(v.until)
	if v.active == v.limit || blocked && v.extends {
		v.until = time.Now().Add(v.duration)
		return false
	}
	if blocked || e.Line < v.dead {
		return false
	}
	v.active++
	return true
}

func (v *blockingVendor) check(_ context.Context, e proxylist.Entry) checked {
	if !v.admit(e) {
		return checked{Entry: e, reply: &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: reset}}
	}
	time.Sleep(100 * time.Millisecond)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.active--
	return checked{Entry: e, reply: &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_SUCCESS}}
}

func TestVendorBlocksAccount(t *testing.T) {
	entries := make([]proxylist.Entry, 150)
	for i := range entries {
		entries[i] = proxylist.Entry{Host: "vendor.example", Port: 1, Line: i}
	}
	for name, tc := range map[string]struct {
		vendor     *blockingVendor
		adaptive   bool
		passed     int
		maxSeconds float64
		message    string
	}{
		"default concurrency":  {&blockingVendor{limit: 25, duration: time.Minute}, true, 150, 70, "waiting 45s"},
		"explicit concurrency": {&blockingVendor{limit: 25, duration: time.Minute}, false, 150, 70, "waiting 45s"},
		"short block":          {&blockingVendor{limit: 25, duration: time.Second}, false, 150, 10, "waiting 5s"},
		"low limit":            {&blockingVendor{limit: 5, duration: time.Minute}, false, 150, 200, "waiting 45s"},
		"extended block":       {&blockingVendor{limit: 25, duration: time.Minute, extends: true}, false, 150, 160, "waiting 1m30s"},
		"some dead logins":     {&blockingVendor{limit: 25, duration: time.Minute, dead: 30}, false, 120, 70, "30 failed"},
		"only dead logins":     {&blockingVendor{limit: 1000, dead: 30}, false, 120, 1, "30 failed"},
		"wrong password":       {&blockingVendor{limit: 1000, dead: 150}, false, 0, 1, "150 failed"},
		"endless block":        {&blockingVendor{limit: 25, duration: time.Hour}, false, 25, 160, "125 of its failed proxies may work"},
		"repeated blocks":      {&blockingVendor{limit: 1, duration: 2 * time.Minute}, false, 2, 300, "148 of its failed proxies may work"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var output strings.Builder
				plan := newSchedule(entries, tc.adaptive, func(line string) { output.WriteString(line + "\n") })
				began := time.Now()
				passed := 0
				err := plan.run(t.Context(), 100, tc.vendor.check, func(Working) error {
					passed++
					return nil
				})
				took := time.Since(began)
				if err != nil || passed != tc.passed || took.Seconds() > tc.maxSeconds {
					t.Errorf("%d passed in %s (error %v), want %d within %v s", passed, took, err, tc.passed, tc.maxSeconds)
				}
				if !strings.Contains(output.String(), tc.message) {
					t.Errorf("the output lacks %q:\n%s", tc.message, &output)
				}
			})
		})
	}
}
