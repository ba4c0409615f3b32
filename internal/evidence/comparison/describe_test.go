package comparison

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// visit is a call of a person, whose client hash and variant depend on the draw.
func visit(person, draw int, share uint32) Call {
	random := rand.New(rand.NewPCG(uint64(person), uint64(draw)))
	return Call{
		Client: random.Uint32(), Canary: random.Uint32N(FullShare) < share, Share: share, Count: 1, Route: "GET /", Symptom: classify.None,
		Latency: 10 * time.Millisecond, Sample: &donav1.CallSample{Visitor: uint32(1 + person)},
	}
}

func expectDetail(t *testing.T, r Recorder, verdict donav1.Verdict, pattern string) {
	t.Helper()
	if reply := evaluate(t, r, start); reply.Verdict != verdict || !regexp.MustCompile(pattern).MatchString(reply.Detail) {
		t.Errorf("got %s: %s\nwant %s: %s", reply.Verdict, reply.Detail, verdict, pattern)
	}
}

// randomRollout has a random population and fault, and calls check as the evidence grows.
func randomRollout(t *testing.T, seed uint64, check func(reply *pluginv1.EvaluateReply, people int)) {
	random := rand.New(rand.NewPCG(seed, 0))
	choose := func(values ...float64) float64 { return values[random.IntN(len(values))] }
	var (
		people     = int(choose(2, 8, 40, 400, 5000))
		symptom    = classify.Symptom(random.IntN(int(classify.None)))
		background = choose(0, 0, 0.02, 0.3, 0.9)
		fault      = choose(0, 0.03, 0.2, 1)
		scope      = random.IntN(4) // 0 = every route, 1 = one route, 2 = a route of the canary, 3 = after a move
		drift      = choose(1, 1, 0.1)
		pinned     = choose(0, 0.1)
		anonymous  = random.IntN(6) == 0
		redraws    = people < 400 && random.IntN(3) > 0
	)
	r, now, draw, wasOnCanary := NewRecorder(nil), start, 0, map[int]bool{}
	for _, share := range []uint32{500, 2500, 5000, 5000, 5000, 5000, FullShare} {
		if redraws && share == FullShare/2 {
			draw++
		}
		for range 20 + random.IntN(400) {
			person := int(float64(people) * random.Float64() * random.Float64())
			one := visit(person+int(seed)*people, draw, share)
			if anonymous {
				one.Client, one.Sample, one.Canary = 0, nil, random.Uint32N(FullShare) < share
			}
			one.Route, one.Pinned = "GET /page-"+strconv.Itoa(random.IntN(4)), !anonymous && random.Float64() < pinned
			onCanary := one.Canary != one.Pinned
			if scope == 2 && onCanary && random.IntN(3) == 0 {
				one.Route = "GET /new"
			}
			exposed := []bool{onCanary, onCanary && one.Route == "GET /page-0", one.Route == "GET /new", onCanary != wasOnCanary[person]}[scope]
			wasOnCanary[person] = onCanary
			affected := exposed && random.Float64() < fault || random.Float64() < background
			if affected && symptom == classify.Slow {
				one.Latency *= 20
			} else if affected {
				one.Symptom = symptom
			}
			now = now.Add(200 * time.Millisecond)
			r.Add([]Call{one}, now)
		}
		background *= drift
		reply, err := Evaluate(t.Context(), &pluginv1.EvaluateRequest{Comparison: r.Summary(now), CanaryVariant: "v2", StableVariant: "v1", StepPercent: share / 100})
		if err != nil {
			t.Fatal(err)
		}
		check(reply, people)
	}
}

func TestReasonsShowTheirDifference(t *testing.T) {
	// Each form captures the canary's numbers and then stable's.
	forms := map[string]*regexp.Regexp{
		"visitors": regexp.MustCompile(`for (\d+) of (\d+) visitors on v2, and (\d+) of (\d+) on v1`),
		"requests": regexp.MustCompile(`for (\d+) of (\d+) requests on v2, and (\d+) of (\d+) on v1`),
		"moves":    regexp.MustCompile(`for (\d+) of (\d+) first requests after a visitor moved .*, and (\d+) of (\d+) after`),
		"normal":   regexp.MustCompile(`normally to (\d+) of (\d+) requests on v2, and (\d+) of (\d+) on v1`),
		"rates":    regexp.MustCompile(`for ([\d.]+)% of .*, and ([\d.]+)%`),
		"median":   regexp.MustCompile(`on v2 \(median (\d+)ms against (\d+)ms\)`),
		"alone":    regexp.MustCompile(`for (\d+) of \d+ requests on v2, and v1 had no requests()`),
	}
	seen := map[string]int{}
	seeds := uint64(300)
	if testing.Short() {
		seeds = 100
	}
	for seed := range seeds {
		randomRollout(t, seed, func(reply *pluginv1.EvaluateReply, people int) {
			if ParseAssessment(reply.State).Concern == NoConcern {
				return
			}
			for name, form := range forms {
				match := form.FindStringSubmatch(reply.Detail)
				if match == nil {
					continue
				}
				seen[name]++
				var n []float64
				for _, text := range match[1:] {
					value, err := strconv.ParseFloat("0"+text, 64)
					if err != nil {
						t.Fatal(err)
					}
					n = append(n, value)
				}
				canary, stable := n[0], n[1]
				if len(n) == 4 {
					canary, stable = n[0]/n[1], n[2]/n[3]
				}
				if name == "normal" {
					canary, stable = stable, canary
				}
				visible := canary > stable && (canary >= 1.2*stable || len(n) == 2)
				tooMany := name == "visitors" && max(n[1], n[3]) > float64(people)
				if !visible || tooMany {
					t.Errorf("seed %d, with %d people: %s", seed, people, reply.Detail)
				}
				return
			}
			t.Errorf("seed %d: unknown form: %s", seed, reply.Detail)
		})
	}
	for _, name := range []string{"visitors", "requests", "moves", "rates"} {
		if seen[name] == 0 && !testing.Short() {
			t.Errorf("no reason had the form %q: %v", name, seen)
		}
	}
	t.Log(seen)
}

func TestReasonCountsEachPersonOnce(t *testing.T) {
	r := NewRecorder(nil)
	for draw := range 12 {
		for person := range 8 {
			one := visit(person, draw, FullShare/2)
			one.Pinned = person == 0 && draw == 1
			if one.Canary != one.Pinned {
				one.Symptom, one.Code = classify.NotFound, "404"
			}
			r.Add([]Call{one}, start)
		}
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_BREACH, `returned 404 for 8 of 8 visitors on v2, and 0 of 8 on v1$`)
}

// The route's table has only a sample of its clients, which may include none that were affected.
func TestReasonOfABusyRouteCountsRequests(t *testing.T) {
	r := NewRecorder(nil)
	for client := range uint32(1200) {
		one := call(1+client, "GET /", classify.None)
		if one.Canary && client >= 1120 {
			one.Symptom, one.Code = classify.Failure, "500"
		}
		r.Add([]Call{one}, start)
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_BREACH, `^GET / failed \(500\) for 40 of 600 requests on v2, and 0 of 600 on v1$`)
}

func TestReasonNamesARouteThatNeverWorked(t *testing.T) {
	for name, c := range map[string]struct {
		route func(client uint32) string
		want  string
	}{
		"shared":  {func(uint32) string { return "GET /shop/assets/*.js" }, `on v1; most affected route: GET /shop/assets/\*\.js$`},
		"private": {func(client uint32) string { return fmt.Sprint("GET /private-", client/8) }, `on v1$`},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRecorder(nil)
			for client := uint32(1); client <= 60; client++ {
				r.Add([]Call{call(client, "GET /", classify.None)}, start)
				if script := call(client, c.route(client), classify.NotFound); script.Canary {
					script.Code = "200"
					r.Add([]Call{script, script}, start)
				}
			}
			expectDetail(t, r, donav1.Verdict_VERDICT_BREACH, `^the service returned HTML instead of a script or style sheet for 30 of 30 visitors on v2, and 0 of 30 `+c.want)
			if state := r.String(); strings.Contains(state, "private") {
				t.Errorf("a path of four clients is stored: %s", state)
			}
		})
	}
}

func TestPromotionNamesTheComparedRoutes(t *testing.T) {
	for routes, want := range map[int]string{2: `missed; routes compared: GET /a&b-0, GET /a&b-1$`, 30: `routes compared: GET /a&b-0, .* and \d+ more$`} {
		r := NewRecorder(nil)
		for client := uint32(1); client <= 20; client++ {
			for route := range routes {
				r.Add([]Call{call(client, fmt.Sprint("GET /a&b-", route), classify.None)}, start)
			}
			r.Add([]Call{call(2*client, "GET /only-on-stable", classify.None)}, start)
		}
		expectDetail(t, r, donav1.Verdict_VERDICT_PASS, want)
		reply := evaluate(t, r, start)
		if a := ParseAssessment(reply.State); a.Coverage != reply.Detail || a != Assess(r.Summary(start), 0, "v1") {
			t.Errorf("the state is %s", reply.State)
		}
	}
}

func TestARouteThatOnlyStableServedIsNotListedAsCompared(t *testing.T) {
	r := NewRecorder(nil)
	for client := uint32(1); client <= 40; client++ {
		script := call(client, "GET /old.js", classify.None)
		script.Pinned = script.Canary // its page is from stable
		r.Add([]Call{call(client, "GET /", classify.None), script}, start)
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_PASS, "routes compared: GET /$")
}
