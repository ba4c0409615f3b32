package comparison

import (
	"bytes"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var start = time.Unix(1e9, 0)

func call(client uint32, route string, s classify.Symptom) Call {
	return Call{Canary: client%2 == 1, Share: FullShare / 2, Client: client, Count: 1, Route: route, Symptom: s, Latency: time.Millisecond}
}

func evaluate(t *testing.T, r Recorder, now time.Time) *pluginv1.EvaluateReply {
	t.Helper()
	reply, err := Evaluate(t.Context(), &pluginv1.EvaluateRequest{Comparison: r.Summary(now), CanaryVariant: "v2", StableVariant: "v1"})
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

// The evidence bounds false rollbacks only if its mean is 1 when the variants are alike.
func TestLikelihoodRatioHasMeanOne(t *testing.T) {
	choose := func(n, k int64) float64 {
		f, _ := new(big.Int).Binomial(n, k).Float64()
		return f
	}
	for _, c := range []struct{ canary, stable, affected int64 }{{4, 4, 4}, {15, 212, 14}, {50, 3, 40}, {1, 1, 2}, {9, 9, 0}} {
		for _, odds := range oddsRatios(classify.Failure) {
			var mean float64
			for k := max(0, c.affected-c.stable); k <= min(c.affected, c.canary); k++ {
				chance := choose(c.canary, k) * choose(c.stable, c.affected-k) / choose(c.canary+c.stable, c.affected)
				mean += chance * math.Exp(table{float64(k), float64(c.canary), float64(c.affected - k), float64(c.stable)}.logLikelihoodRatio(odds))
			}
			if !(math.Abs(mean-1) < 1e-9) {
				t.Errorf("%+v with odds ratio %g: mean %g", c, odds, mean)
			}
		}
	}
}

func TestMillionClientsAndPaths(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	r, random := NewRecorder(nil), rand.New(rand.NewPCG(1, 1))
	for range 20 {
		r.Add([]Call{call(random.Uint32(), "GET /cart", classify.None)}, start)
	}
	batch := make([]Call, 1000)
	for i := range 1000 {
		for j := range batch {
			batch[j] = call(random.Uint32(), "GET /private-"+strconv.Itoa(1000*i+j), classify.None)
		}
		batch[0] = call(1, "GET /private", classify.Failure)
		r.Add(batch, start)
	}
	stored, err := proto.Marshal(r.ComparisonState)
	if err != nil || len(stored) > 64<<10 || bytes.Contains(stored, []byte("private")) {
		t.Errorf("the state has %d bytes, and must be small and name no rare path (%v)", len(stored), err)
	}
	c := r.Summary(start)
	if len(c.Routes) != 1 || requestsOf(c.Routes[0]) != 20 {
		t.Errorf("the real route was displaced: %v", c.Routes)
	}
	if failed := find(c.All.Canary, classify.Failure); failed.GetRequests() != 1000 || atLevel(failed.GetClients(), 0) != 1 {
		t.Errorf("one client must count once: %v", failed)
	}
}

func TestMargins(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(c *Call, dice float64)
		want donav1.Verdict
	}{
		"significant but tiny": {func(c *Call, dice float64) {
			if c.Canary && dice < 0.002 {
				c.Symptom = classify.Failure
			}
		}, donav1.Verdict_VERDICT_PASS},
		"one percent": {func(c *Call, dice float64) {
			if c.Canary && dice < 0.01 {
				c.Symptom = classify.Failure
			}
		}, donav1.Verdict_VERDICT_BREACH},
		"slower, below the floor": {func(c *Call, _ float64) {
			if c.Canary {
				c.Latency *= 10
			}
		}, donav1.Verdict_VERDICT_PASS},
		"a crash becomes a 400": {func(c *Call, dice float64) {
			if dice < 0.2 {
				c.Symptom = map[bool]classify.Symptom{true: classify.ClientError, false: classify.Failure}[c.Canary]
			}
		}, donav1.Verdict_VERDICT_PASS},
	} {
		r, random, now := NewRecorder(nil), rand.New(rand.NewPCG(1, 2)), start
		for range 100_000 {
			one := call(random.Uint32(), "GET /", classify.None)
			one.Client, now = 0, now.Add(time.Millisecond)
			c.edit(&one, random.Float64())
			r.Add([]Call{one}, now)
		}
		if reply := evaluate(t, r, now); reply.Verdict != c.want {
			t.Errorf("%s: %s: %s", name, reply.Verdict, reply.Detail)
		}
	}
}

func TestCanaryWithoutNormalResponsesDoesNotPass(t *testing.T) {
	r := NewRecorder(nil)
	r.Add([]Call{call(3, "GET /", classify.Empty)}, start)
	for range 50 {
		r.Add([]Call{call(1, "POST /poll", classify.Denied), call(2, "POST /poll", classify.Denied), call(4, "GET /", classify.None)}, start)
	}
	if reply := evaluate(t, r, start); ParseAssessment(reply.State).Concern != Widespread {
		t.Errorf("%s: %s", reply.Verdict, reply.Detail)
	}
}

func TestNoEvidenceDoesNotPass(t *testing.T) {
	r := NewRecorder(nil)
	for client := range uint32(100) {
		pinned := call(2*client+1, "GET /", classify.None)
		pinned.Pinned = true
		r.Add([]Call{pinned, call(2*client+2, "GET /", classify.None)}, start)
	}
	if reply := evaluate(t, r, start); reply.Verdict != donav1.Verdict_VERDICT_MISSING {
		t.Errorf("the canary served nothing: %s: %s", reply.Verdict, reply.Detail)
	}
}
