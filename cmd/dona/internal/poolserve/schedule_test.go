package poolserve

import (
	"testing"

	"github.com/dodona-project/dodona/host/pool/proxylist"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	reset   = controlplanev1.ErrorClass_ERROR_CLASS_RESET
	timeout = controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT
)

// scenario is a list at one host name. Every check takes one step.
type scenario struct {
	entries  int
	ports    bool // each entry has its own port
	explicit bool
	limit    int                                      // of the vendor; 0 = none
	fault    func(line int) controlplanev1.ErrorClass // nil = every proxy works
}

func (sc scenario) run(t *testing.T) (passed, steps int) {
	entries := make([]proxylist.Entry, sc.entries)
	for i := range entries {
		entries[i] = proxylist.Entry{Host: "vendor.example", Port: 1, Line: i}
		if sc.ports {
			entries[i].Port += uint16(i)
		}
	}
	plan := newSchedule(entries, !sc.explicit, func(line string) { t.Errorf("unexpected wait: %s", line) })
	for done := 0; done < len(entries); steps++ {
		var results []checked
		for connections := 0; len(results) < maxConcurrency; {
			e, ok := plan.start()
			if !ok {
				break
			}
			reply := &pluginv1.CheckReply{Result: controlplanev1.HealthObservation_RESULT_FAILURE}
			if sc.fault != nil {
				reply.ErrorClass = sc.fault(e.Line)
			}
			if reply.ErrorClass != reset {
				connections++
			}
			if sc.limit > 0 && connections > sc.limit {
				reply.ErrorClass = reset
			}
			if reply.ErrorClass == 0 {
				reply.Result = controlplanev1.HealthObservation_RESULT_SUCCESS
			}
			results = append(results, checked{Entry: e.Entry, reply: reply})
		}
		if len(results) == 0 {
			t.Fatalf("nothing is ready after %d of %d results", done, len(entries))
		}
		for _, c := range results {
			for _, final := range plan.finish(c) {
				done++
				if final.reply.ErrorClass == 0 {
					passed++
				}
			}
		}
	}
	return passed, steps
}

// failBelow makes the first n proxies of the list fail.
func failBelow(n int, class controlplanev1.ErrorClass) func(int) controlplanev1.ErrorClass {
	return func(line int) controlplanev1.ErrorClass {
		if line < n {
			return class
		}
		return 0
	}
}

func TestSchedule(t *testing.T) {
	for name, tc := range map[string]struct {
		scenario
		passed, maxSteps int
	}{
		"explicit concurrency":       {scenario{entries: 300, explicit: true}, 300, 1},
		"many logins":                {scenario{entries: 300}, 300, 7},
		"many logins, limited":       {scenario{entries: 300, limit: 40}, 300, 14},
		"many ports, limited":        {scenario{entries: 120, ports: true, limit: 40}, 120, 4},
		"explicit, limited":          {scenario{entries: 120, explicit: true, limit: 40}, 120, 4},
		"one connection":             {scenario{entries: 20, ports: true, limit: 1}, 20, 30},
		"limited, half dead":         {scenario{entries: 200, ports: true, limit: 10, fault: failBelow(100, reset)}, 100, 60},
		"limit taken by dead exits":  {scenario{entries: 60, ports: true, limit: 10, fault: failBelow(40, timeout)}, 20, 12},
		"all time out":               {scenario{entries: 1024, ports: true, fault: failBelow(1024, timeout)}, 0, 2},
		"all are rejected":           {scenario{entries: 1024, ports: true, fault: failBelow(1024, reset)}, 0, 2},
		"all but one are rejected":   {scenario{entries: 1024, ports: true, fault: failBelow(1023, reset)}, 1, 7},
		"the only proxy is rejected": {scenario{entries: 1, fault: failBelow(1, reset)}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			passed, steps := tc.run(t)
			if passed != tc.passed || steps > tc.maxSteps {
				t.Errorf("%d passed in %d steps, want %d in at most %d", passed, steps, tc.passed, tc.maxSteps)
			}
		})
	}
}
