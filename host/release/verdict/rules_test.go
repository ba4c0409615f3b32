package verdict

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

var now = time.Unix(1e9, 0)

// healthy returns a rollout that has spent a minute in its 50% step, and has all its evidence.
// The settings are in protobuf text format.
func healthy(t *testing.T, gate, settings string) *Input {
	t.Helper()
	spec := limits.ResolveRollout(nil, limits.Override(&donav1.StartRolloutRequest{Gate: gate}, limits.GateField))
	more := &donav1.StartRolloutRequest{}
	spec.Service, spec.StableVariant, spec.CanaryVariant = "web", "v1", "v2"
	if err := prototext.Unmarshal([]byte(settings), more); err != nil {
		t.Fatal(err)
	}
	proto.Merge(spec, more)
	in := &Input{
		Plan: PlanOf(spec), Now: now,
		Progress: Progress{InStep: true, Step: 2, Share: 5000, StepStarted: now.Add(-time.Minute), LastTick: now, Dwell: time.Minute},
		Fleet:    Fleet{Heartbeat: 5 * time.Second, StableEndpoints: 1, CanaryEndpoints: 1},
		Comparison: Comparison{Began: now, Usable: true, Summary: Summary{Assessment: comparison.Assessment{
			Coverage: "no worse than v1", Requests: 2000, Clients: 400, Sticky: true, Compared: 1000, ComparedClients: 200,
		}}},
	}
	in.serve(calls(0, 1000), calls(0, 1000))
	return in
}

func calls(failed, total uint64) *statev1.Histogram {
	return callsTaking(20*time.Millisecond, failed, total)
}

func callsTaking(latency time.Duration, failed, total uint64) *statev1.Histogram {
	h := &statev1.Histogram{}
	callstats.Add(h, uint64(latency.Microseconds()), failed, false)
	callstats.Add(h, uint64(latency.Microseconds()), total-failed, true)
	return h
}

// perSecond spreads calls evenly over ten seconds.
func perSecond(r callstats.Rate) Outcomes {
	return slices.Repeat(Outcomes{{Bad: r.Bad / 10, Total: r.Total / 10}}, 10)
}

// serve sets the calls of the step, which are also the recent ones.
func (in *Input) serve(canary, stable *statev1.Histogram) {
	t, sample := &in.Traffic, Sample{Canary: canary, Stable: stable}
	t.Step, t.Last10, t.Last60 = sample, sample, sample
	t.CanaryRecent, t.StableRecent = perSecond(callstats.Unanswered(canary)), perSecond(callstats.Unanswered(stable))
	in.Counts = callstats.Failures(canary)
}

func (in *Input) toLastStep() { in.Step, in.Share = 3, 10_000 }

func serving(canary, stable *statev1.Histogram) func(*Input) {
	return func(in *Input) { in.serve(canary, stable) }
}

func route(name string, canaryErrors, stableErrors uint64) func(*Input) {
	return func(in *Input) {
		counts := &statev1.VariantCounts{CanaryRequests: 50, CanaryErrors: canaryErrors, StableRequests: 50, StableErrors: stableErrors}
		in.Traffic.Routes = []*statev1.RouteCounts{{Name: name, Step: counts, Total: counts}}
	}
}

var fewRequests = Summary{Assessment: comparison.Assessment{Requests: 4, Compared: 1}}

// rehearsed has spent some time in the step after a rehearsal, without other evidence.
func rehearsed(elapsed time.Duration, evidence Summary) func(*Input) {
	return func(in *Input) {
		in.serve(nil, nil)
		in.Rehearsal.Pages, in.Comparison.Summary = 3, evidence
		in.Dwell, in.FirstStepStarted = elapsed, now.Add(-elapsed)
	}
}

func unchanged(*Input) {}

// notApplied stands for the verdict of a rule that has nothing to report.
const notApplied Verdict = 0

type ruleCase struct {
	name     string
	settings string
	edit     func(*Input)
	want     Verdict
	detail   string // part of it
}

func (c ruleCase) expect(t *testing.T, got Check) {
	t.Helper()
	if got.Verdict != c.want || !strings.Contains(got.Detail, c.detail) {
		t.Errorf("got verdict %d: %s\nwant verdict %d: %s", got.Verdict, got.Detail, c.want, c.detail)
	}
}

func TestTrafficRules(t *testing.T) {
	const pay = `routes{name:"pay" path_prefix:"/pay"}`
	slow := callsTaking(time.Second, 0, 1000)
	warming := func(canary, stable *statev1.Histogram) func(*Input) {
		return func(in *Input) {
			in.serve(canary, stable)
			in.Traffic.WarmupLeft = 20 * time.Second
		}
	}
	open := func(canary, stable uint32, waited time.Duration) func(*Input) {
		return func(in *Input) {
			in.Traffic.CanaryOpen = OpenCalls{{Count: canary, WaitingMs: uint64(waited.Milliseconds())}}
			in.Traffic.StableOpen = OpenCalls{{Count: stable, WaitingMs: uint64(waited.Milliseconds())}}
		}
	}
	alone := func(canary *statev1.Histogram, stableErrors uint64) func(*Input) {
		return func(in *Input) {
			in.serve(canary, calls(stableErrors, 1000))
			in.Traffic.Alike, in.Fleet.OnlyCanary = &Traffic{}, []string{"eu"}
			in.Traffic.Uncompared = &statev1.Window{Buckets: []*statev1.Bucket{{Calls: canary}}}
		}
	}
	cases := map[string][]ruleCase{
		"warm-up": {
			{"cold", "warmup_seconds:60", warming(calls(900, 1000), calls(0, 1000)), Missing, "warming up: 20s left"},
			{"dead", "warmup_seconds:60", warming(calls(1000, 1000), calls(0, 1000)), Breach, "40s into the warm-up"},
			{"both dead", "warmup_seconds:60", warming(calls(1000, 1000), calls(1000, 1000)), Missing, "warming up"},
		},
		"latency limit": {
			{"not set", "", serving(slow, slow), notApplied, ""},
			{"fast", "max_latency_ms:100", unchanged, Pass, "0 of 1000 requests took longer than 100ms"},
			{"slow", "max_latency_ms:100", serving(slow, slow), Breach, "1000 of 1000"},
			{"no calls", "max_latency_ms:100", serving(nil, nil), Missing, "no latency"},
		},
		"latency ratio": {
			{"not set", "", serving(slow, calls(0, 1000)), notApplied, ""},
			{"both slow", "max_latency_ratio:2", serving(slow, slow), Pass, ""},
			{"slower", "max_latency_ratio:2", serving(slow, calls(0, 1000)), Breach, "worse than stable"},
			{"no baseline", "max_latency_ratio:2", serving(slow, calls(0, 9)), Missing, "stable: 9 of 10"},
		},
		"unanswered calls": {
			{"none", "", unchanged, notApplied, ""},
			{"overdue", "", open(100, 0, 5*time.Second), Missing, "overdue"},
			{"hung", "", open(100, 0, 40*time.Second), Breach, "100 requests have had no response for 30s"},
			{"one stall, with an older gate", "", abandoning(20, 3), Breach, "abandoned"},
			{"long polls on both", "", open(100, 100, 40*time.Second), notApplied, ""},
		},
		"xDS coverage": {
			{"no xDS clients", "max_latency_ms:100", unchanged, notApplied, ""},
			{"only xDS clients", "max_latency_ms:100", serving(&statev1.Histogram{Requests: 500}, nil), Missing, "send 20 more"},
		},
		"routes": {
			{"healthy", pay, route("pay", 0, 0), Pass, "1 of 1 routes"},
			{"fails on the canary", pay, route("pay", 40, 0), Breach, "pay: 40 of 50 requests failed"},
			{"fails on both", pay, route("pay", 40, 40), Pass, ""},
			{"never called", pay, (*Input).toLastStep, Missing, "pay: 0 of 20 required requests"},
			{"a method", "", route("/shop.Pay/Charge", 40, 0), Breach, "/shop.Pay/Charge: 40 of 50"},
		},
		"uncompared calls": {
			{"no boundary", "compare_stable:true", serving(calls(1000, 1000), calls(0, 1000)), notApplied, ""},
			{"absolute limits only", "", alone(calls(100, 100), 0), notApplied, ""},
			{"some fail", "compare_stable:true", alone(calls(30, 100), 0), notApplied, ""},
			{"all fail", "compare_stable:true", alone(calls(100, 100), 0), Breach, "v1 has no endpoint in boundary eu"},
			{"stable fails too", "compare_stable:true", alone(calls(100, 100), 900), Missing, "100 of 100 recent requests failed"},
		},
		"error limit": {
			{"at the limit", "", serving(calls(50, 1000), nil), Pass, "within 5 %"},
			{"above it", "", serving(calls(51, 1000), nil), Breach, "above 5 %"},
			{"too few", "", serving(calls(1, 10), nil), Missing, "need 10 more"},
			{"too few to recover", "", serving(calls(2, 10), nil), Breach, "of the required 20"},
			{"like stable", "compare_stable:true", serving(calls(200, 1000), calls(200, 1000)), Pass, "no worse than stable"},
			{"worse than stable", "compare_stable:true", serving(calls(400, 1000), calls(200, 1000)), Breach, "worse than stable"},
			{"turned bad", "", func(in *Input) { in.Traffic.Last10.Canary = calls(30, 30) }, Breach, "in the last 10 s"},
			{"after an outage", "", func(in *Input) { in.Interrupted = true }, Missing, "since the control plane outage"},
		},
	}
	for _, rule := range append([]trafficRule{warmupRule}, trafficRules...) {
		if len(cases[rule.name]) == 0 {
			t.Errorf("rule %q has no cases", rule.name)
		}
		for _, c := range cases[rule.name] {
			t.Run(rule.name+"/"+c.name, func(t *testing.T) {
				in := healthy(t, "threshold", c.settings)
				c.edit(in)
				got, applies := rule.check(in)
				if !applies {
					got = Check{}
				}
				c.expect(t, got)
			})
		}
	}
}

func TestErrorLimitOfOtherGates(t *testing.T) {
	for gate, cases := range map[string][]ruleCase{
		"sequential": {
			{"leaves the rate to its plugin", "", serving(calls(60, 1000), nil), Pass, "60 of 1000"},
			{"has a minimum", "", serving(calls(0, 5), nil), Missing, "need 15 more"},
		},
		"compare": {
			{"has no limit", "", serving(calls(900, 1000), nil), Pass, "no absolute limit"},
			{"applies max_error", "max_error_percent:5", serving(calls(200, 1000), nil), Breach, "above 5 %"},
			{"waits for proof", "max_error_percent:5", serving(calls(55, 1000), nil), Missing, "undecided"},
			{"applies min_requests", "min_requests:2000", unchanged, Missing, "need 1000 more"},
		},
	} {
		for _, c := range cases {
			t.Run(gate+"/"+c.name, func(t *testing.T) {
				in := healthy(t, gate, c.settings)
				c.edit(in)
				checks := in.TrafficChecks()
				c.expect(t, checks[len(checks)-1])
			})
		}
	}
}

func TestCompareRules(t *testing.T) {
	concern := func(c comparison.Concern, step int, dwell time.Duration) func(*Input) {
		return func(in *Input) {
			in.Comparison.Concern = c
			in.Step, in.Dwell = step, dwell
		}
	}
	compared := func(n uint64, dwell time.Duration) func(*Input) {
		return func(in *Input) {
			in.Comparison.Compared, in.Comparison.Requests = n, 2*n
			in.Dwell = dwell
			in.serve(calls(0, n), calls(0, n))
		}
	}
	unsampled := func(failed, n uint64, dwell time.Duration) func(*Input) {
		return func(in *Input) {
			compared(n, dwell)(in)
			in.Comparison.Unsampled = &callstats.Rates{Canary: callstats.Rate{Bad: failed, Total: n}, Stable: callstats.Rate{Total: n}}
		}
	}
	sharedFault := func(pause *statev1.CanaryPause) func(*Input) {
		return func(in *Input) {
			in.observeSharedFault(30)
			in.Pause = pause
		}
	}
	stableDown := func(standIn string, failed uint64) func(*Input) {
		return func(in *Input) {
			in.Fleet.StableDown, in.Fleet.StandIn = true, standIn
			in.serve(calls(failed, 1000), nil)
		}
	}
	noControl := func(earlier uint32) func(*Input) {
		return func(in *Input) {
			in.toLastStep()
			in.Comparison.NoControl, in.FullShareFailures = true, earlier
		}
	}
	onlyStreams := func(in *Input) {
		in.serve(calls(20, 20), nil)
		in.Traffic.StableOpen = OpenCalls{{Count: 10, Streaming: true}}
	}
	failingRoute := func(dwell time.Duration, edit func(*Input)) func(*Input) {
		return func(in *Input) {
			in.Comparison.FailingRoute, in.Dwell = "POST /save failed", dwell
			edit(in)
		}
	}
	// Four users request the routes in turn. The canary returns 403 on those below a number.
	refusing := func(routes, below uint32, stableToo bool) func(*Input) {
		return func(in *Input) {
			in.FirstStepStarted, in.Dwell, in.Traffic.Second = now.Add(-time.Hour), time.Hour, now.Unix()
			for i := range uint32(20) {
				stable := &statev1.Observation{Second: now.Unix() - 1800, Client: 1 + i%4, Route: 1 + i%routes/4*(i%routes), ShowsAccess: true}
				canary := proto.CloneOf(stable)
				if canary.Route < below {
					canary.Symptom = StoredSymptom(classify.Denied)
				}
				if stableToo {
					stable = canary
				}
				in.Traffic.CanaryCalls, in.Traffic.StableCalls = append(in.Traffic.CanaryCalls, canary), append(in.Traffic.StableCalls, stable)
			}
		}
	}
	// The key is the rule that must decide. The plugin reports a breach only for a proven concern.
	cases := map[string][]ruleCase{
		"": {
			{"an early step", "", concern(comparison.NoConcern, 0, 0), Pass, "no worse than v1"},
			{"a concern does not extend it for long", "", concern(comparison.Likely, 0, 2*time.Minute), Pass, ""},
		},
		"result of an earlier attempt": {
			{"repeated step", "", func(in *Input) { in.Comparison.Began = in.StepStarted.Add(-time.Second) }, Missing, "not measured yet"},
		},
		"proven difference": {
			{"with advice", "", concern(comparison.Proven, 0, 0), Breach, "dona rollout accept web --variant v2"},
			{"stable fails less", "", provenWhileFailing(50, 30, onWorkingRoute), Breach, ""},
			{"stable fails one client", "", provenWhileFailing(20, 40, onWorkingRoute, oneScanner), Breach, ""},
			{"stable fails where it never worked", "", provenWhileFailing(20, 40), Breach, ""},
		},
		"proven, but stable is worse": {
			{"after a migration", "", provenWhileFailing(20, 40, onWorkingRoute), Missing, "v2 is not rolled back, because v1 is worse: 24 of 60"},
		},
		"no result": {
			{"stale", "", func(in *Input) { in.Comparison.Usable = false }, Missing, "the plugin's text"},
		},
		"worse than a last resort": {
			{"broken", "", stableDown("v0", 1000), Breach, "while v0 served as a last resort"},
		},
		"failing without stable": {
			{"broken", "", stableDown("", 1000), Missing, "v1 has no eligible endpoint to compare with"},
			{"flawed beside a last resort", "", stableDown("v0", 300), Missing, "300 of 1000"},
		},
		"fails more requests": {
			{"only streams", "", onlyStreams, Breach, "20 requests failed on v2, while v1 has 10 open streams"},
			{"one client, which stable has served meanwhile", "", movedClient(classify.None), Breach, "40 of 40 sampled requests failed on v2, and 0 of 20 of the same users on v1"},
		},
		"fails too often": {
			{"in the first step", "", func(in *Input) {
				failingEachSecond(func(int64) uint64 { return 1 }, 0)(in)
				in.Step, in.Share = 0, 500
			}, Missing, "60 of 600 recent requests failed on v2, and 0 of 1000 on v1"},
			{"for long", "", func(in *Input) {
				failingEachSecond(func(int64) uint64 { return 1 }, 0)(in)
				in.Dwell = time.Hour
			}, Missing, "its share does not grow while over 5% fail"},
		},
		"slower": {
			{"in any step", "", func(in *Input) { in.Comparison.Slower, in.Step = true, 1 }, Missing, "v2 is not promoted while that lasts; if that is intended"},
		},
		"no requests": {
			{"in the evidence step", "", compared(0, time.Minute), Missing, "no caller reports requests"},
			{"in the first step", "", func(in *Input) {
				compared(0, time.Minute)(in)
				in.Step, in.Share = 0, 500
			}, Missing, "no caller reports requests"},
		},
		"worse with all traffic": {
			{"once", "", noControl(0), Missing, "the plugin's text"},
			{"three times", "", noControl(2), Breach, "3 times with all traffic"},
		},
		"shared fault": {
			{"outage", "", serving(calls(900, 1000), calls(900, 1000)), Missing, "waiting for the shared outage to end"},
			{"an untested canary", "", serving(nil, calls(900, 1000)), Missing, "waiting for a request to v2"},
			{"worse than before", "", sharedFault(nil), Missing, "on v1, against 0% before the rollout; waiting to see whether v2 is the cause"},
			{"paused", "", sharedFault(&statev1.CanaryPause{Symptom: "not-found", Active: true}), Missing, "v2 gets no traffic for a moment"},
			{"it stopped once", "", sharedFault(&statev1.CanaryPause{Symptom: "not-found", Confirmations: 1}), Missing, "waiting to see"},
			{"it stopped twice", "", sharedFault(&statev1.CanaryPause{Symptom: "not-found", Confirmations: 2}), Breach, "stopped both times that v2 got no traffic"},
		},
		"keeps failing": {
			{"for several users", "", failingUsers(4, 0), Missing, "19 of 39 sampled requests failed on v2, and 0 of 39 on v1; users affected: 4"},
			{"for two users", "", failingUsers(2, 0), Missing, "users affected: 2"},
			{"at first", "", failingRoute(time.Minute, unchanged), Missing, "checking a possible difference: POST /save failed"},
			{"without an end", "", failingRoute(time.Hour, unchanged), Missing, "POST /save failed; v2 is not promoted while that lasts"},
			{"in the last step", "", failingRoute(time.Hour, func(in *Input) {
				in.toLastStep()
				in.FullShareFailures = 1
			}), Missing, "not promoted"},
		},
		"refuses most requests": {
			{"on every route", "", refusing(5, 9, false), Missing, "v2 refuses most requests: denied responses in 20 of 20"},
			{"on the only route", "", refusing(1, 9, false), Missing, "for 4 users, against 0 of 20"},
		},
		"evidence step": {
			{"one user keeps failing", "", failingUsers(1, 0), Pass, ""},
			{"one client, which stable rejects", "", movedClient(classify.ClientError), Pass, ""},
			{"several fail on stable too", "", failingUsers(4, 2), Pass, ""},
			{"their failures are accepted", "", func(in *Input) {
				failingUsers(4, 0)(in)
				in.Comparison.Accepted = []string{"failure"}
			}, Pass, ""},
			{"their failures are long past", "", func(in *Input) {
				failingUsers(4, 0)(in)
				in.Traffic.Second += 700
			}, Pass, ""},
			{"they were warming up", "", func(in *Input) {
				failingUsers(4, 0)(in)
				in.Traffic.WarmupEnd = now.Unix()
			}, Pass, ""},
			{"the busiest route is restricted", "", refusing(5, 2, false), Pass, ""},
			{"stable refuses them too", "", refusing(5, 9, true), Pass, ""},
			{"the refusals are accepted", "", func(in *Input) {
				refusing(5, 9, false)(in)
				in.Comparison.Accepted = []string{"denied"}
			}, Pass, ""},
			{"rehearsed, and no requests yet", "", rehearsed(time.Minute, Summary{}), Missing, "the rehearsal passed"},
			{"rehearsed, and idle", "", rehearsed(2*time.Minute, Summary{}), Pass, ""},
			{"rehearsed, with few requests", "", rehearsed(10*time.Minute, fewRequests), Missing, "no difference so far"},
			{"rehearsed, after the wait", "", rehearsed(11*time.Minute, fewRequests), Pass, ""},
			{"rehearsed, but requests failed", "", rehearsed(11*time.Minute, Summary{Assessment: fewRequests.Assessment, MostlyFailed: true}), Missing, "too little traffic"},
			{"enough", "", unchanged, Pass, "no worse than v1"},
			{"a fix for an outage", "", serving(calls(0, 1000), calls(900, 1000)), Pass, ""},
			{"gathering during an outage", "", func(in *Input) {
				compared(300, time.Minute)(in)
				in.serve(calls(0, 300), calls(300, 300))
			}, Missing, "run: dona rollout promote web --all"},
			{"gathering", "", compared(300, time.Minute), Missing, "300 of 700 requests"},
			{"the wait is over", "", compared(300, 11*time.Minute), Pass, ""},
			{"own long steps", "step_seconds:60", compared(20, time.Minute), Missing, "20 of 700"},
			{"a stall has ended", "", failingEachSecond(func(ago int64) uint64 { return 10 * only(ago >= 20 && ago < 24) }, 0), Pass, ""},
			{"stable fails as often", "", failingEachSecond(func(int64) uint64 { return 1 }, 90), Pass, ""},
			{"max_error replaces the limit", "max_error_percent:20", failingEachSecond(func(int64) uint64 { return 1 }, 0), Pass, ""},
			{"short steps", "step_seconds:5", compared(20, time.Minute), Pass, ""},
			{"own steps with evidence_wait", "step_seconds:5 evidence_wait_seconds:120", compared(20, time.Minute), Missing, "20 of 700"},
			{"a controller's evidence_wait", "step_seconds:5 evidence_wait_seconds:120", func(in *Input) {
				compared(20, time.Minute)(in)
				in.Fleet.InheritedWait = true
			}, Pass, ""},
			{"few from callers without samples", "step_seconds:5", unsampled(0, 100, time.Minute), Missing, "report fewer details"},
			{"enough from callers without samples", "step_seconds:5", unsampled(0, 130, time.Minute), Pass, ""},
			{"callers without samples with failures", "step_seconds:5", unsampled(6, 130, time.Minute), Missing, "report fewer details"},
			{"callers without samples on a quiet service", "step_seconds:5", unsampled(0, 20, 11*time.Minute), Pass, ""},
			{"a symptom that continued without the canary", "", sharedFault(&statev1.CanaryPause{Unrelated: []string{"not-found"}}), Pass, ""},
			{"below the minimum", "", compared(19, 11*time.Minute), Missing, "too little traffic"},
			{"no traffic is expected", "no_traffic:true", compared(0, time.Minute), Pass, ""},
			{"a weak concern", "", concern(comparison.Possible, 2, time.Minute), Missing, "checking a possible difference"},
			{"one user does not delay it", "", func(in *Input) { in.Comparison.Failing = true }, Pass, ""},
			{"a weak concern expires", "", concern(comparison.Possible, 2, time.Hour), Pass, ""},
			{"a likely difference does not", "", concern(comparison.Likely, 2, time.Hour), Missing, "likely, but not proven"},
		},
		"suspected route": {
			{"a test runs instead of a repetition", "", func(in *Input) {
				noControl(0)(in)
				in.Comparison.Failing, in.Comparison.Corroborated, in.Comparison.Testable = true, true, true
			}, Missing, "checking a possible difference"},
			{"several users keep failing", "", func(in *Input) {
				in.Comparison.Failing, in.Comparison.Corroborated, in.Dwell = true, true, 5*time.Minute
			}, Missing, "checking a possible difference"},
			{"one user fails in the last step", "", func(in *Input) {
				in.toLastStep()
				in.Comparison.Failing = true
			}, Missing, "checking a possible difference"},
		},
		"likely difference": {
			{"an early step", "", concern(comparison.Likely, 0, time.Minute), Missing, "checking a possible difference"},
		},
	}
	for _, rule := range compareRules {
		if len(cases[rule.name]) == 0 {
			t.Errorf("rule %q has no cases", rule.name)
		}
	}
	for rule, list := range cases {
		for _, c := range list {
			t.Run(rule+"/"+c.name, func(t *testing.T) {
				in := healthy(t, comparegate.Name, c.settings)
				c.edit(in)
				got, decidedBy := in.compareCheck(in.pluginResult())
				c.expect(t, got)
				if decidedBy != rule {
					t.Errorf("rule %q decided", decidedBy)
				}
			})
		}
	}
}

// pluginResult is what the built-in plugin returns with the input's assessment.
func (in *Input) pluginResult() Check {
	c := Check{Name: comparegate.CheckName, Provider: comparegate.Provider, Verdict: Missing, Detail: "the plugin's text"}
	switch a := in.Comparison; {
	case a.Concern == comparison.Proven:
		c.Verdict = Breach
	case a.Concern != comparison.NoConcern, a.NoControl:
	case a.Usable && a.Compared > 0:
		c.Verdict = Pass
	}
	c.NoData = c.Verdict == Missing
	return c
}

func TestFleetRules(t *testing.T) {
	gone := func(d time.Duration, graceful bool) func(*Input) {
		return func(in *Input) {
			in.GoneSince, in.Gone = now.Add(-d), d
			if graceful {
				in.Fleet.Drained = in.GoneSince
			}
		}
	}
	crashes := func(n uint32) func(*Input) { return func(in *Input) { in.Crashes = n } }
	cases := map[string][]ruleCase{
		"crashes": {
			{"one", "", crashes(1), notApplied, ""},
			{"two", "", crashes(2), Breach, "crashes of v2 during the rollout: 2 (limit 1)"},
			{"none tolerated", "max_crashes:0", crashes(1), Breach, "limit 0"},
		},
		"canary gone": {
			{"briefly", "", gone(14*time.Second, false), notApplied, ""},
			{"for three heartbeats", "", gone(15*time.Second, false), Breach, "for 3 heartbeats"},
			{"restarting", "", gone(time.Minute, true), notApplied, ""},
			{"never restarts", "", gone(2*time.Minute, true), Breach, "for 24 heartbeats"},
		},
	}
	for _, rule := range fleetRules {
		if len(cases[rule.name]) == 0 {
			t.Errorf("rule %q has no cases", rule.name)
		}
		for _, c := range cases[rule.name] {
			t.Run(rule.name+"/"+c.name, func(t *testing.T) {
				in := healthy(t, comparegate.Name, c.settings)
				c.edit(in)
				var got Check
				if cause, reason := in.FleetBreach(); cause == rule.name {
					got = got.with(Breach, "%s", reason)
				}
				c.expect(t, got)
			})
		}
	}
}

func TestNewCohorts(t *testing.T) {
	few := func(c comparison.Concern) func(*Input) {
		return func(in *Input) {
			in.Comparison.Concern, in.Comparison.Recurring = c, true
			in.Draw = &statev1.CohortDraw{Requests: 1000, Clients: in.Comparison.Clients}
		}
	}
	for name, c := range map[string]struct {
		edits []func(*Input)
		draws bool
	}{
		"healthy":                  {nil, false},
		"the same clients suffer":  {[]func(*Input){few(comparison.Likely)}, true},
		"too soon":                 {[]func(*Input){few(comparison.Likely), func(in *Input) { in.Draw.CheckedMs = now.UnixMilli() }}, false},
		"too often":                {[]func(*Input){few(comparison.Likely), func(in *Input) { in.Draw.Number = maxDraws }}, false},
		"not sticky":               {[]func(*Input){few(comparison.Likely), func(in *Input) { in.Comparison.Sticky = false }}, false},
		"during a shared outage":   {[]func(*Input){few(comparison.Likely), serving(calls(900, 1000), calls(900, 1000))}, false},
		"new clients still arrive": {[]func(*Input){few(comparison.Likely), func(in *Input) { in.Draw.Clients = 10 }}, false},
	} {
		in := healthy(t, comparegate.Name, "")
		for _, edit := range c.edits {
			edit(in)
		}
		gate, _ := in.compareCheck(in.pluginResult())
		next, reason := in.NextDraw([]Check{gate})
		if drew := next.GetNumber() > in.Draw.GetNumber(); drew != c.draws || (reason != "") != c.draws {
			t.Errorf("%s: got %v, %q", name, next, reason)
		}
	}
}

func TestAdvisoryComparisonDecidesNothing(t *testing.T) {
	in := healthy(t, comparegate.Name, `analysis{name:"mine" provider:"exec"}`)
	in.Plan.Spec.Analysis[0].Advisory = true
	in.Plan = PlanOf(in.Plan.Spec)
	in.Comparison.Assessment = comparison.Assessment{Concern: comparison.Widespread, Difference: "not-found", Sticky: true, Requests: 100}
	in.observeSharedFault(30)
	gate, decides := in.GateCheck(0, in.pluginResult())
	_, drawn := in.NextDraw([]Check{gate})
	_, paused := in.NextPause()
	_, unverified := in.PromotionReason()
	if decides || unverified || in.RequestsNeeded() > 0 {
		t.Errorf("decides: %t, unverified: %t, requests needed: %d", decides, unverified, in.RequestsNeeded())
	}
	if drawn+paused != "" || gate.Difference != "not-found" {
		t.Errorf("got the actions %q and the difference %q", drawn+paused, gate.Difference)
	}
}
