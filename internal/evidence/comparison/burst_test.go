package comparison

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// busyRollout sends 100 requests a second for two minutes, half of them to the canary, which fails a
// share of its own in each second. It returns the concern of each second.
func busyRollout(seed uint64, background float64, fails func(second int) float64) (concerns []Concern) {
	r, random := NewRecorder(nil), rand.New(rand.NewPCG(seed, 0))
	for second := range 120 {
		now := start.Add(time.Duration(second) * time.Second)
		var calls []Call
		for range 100 {
			c := call(1+random.Uint32N(1000), "GET /cart", classify.None)
			if random.Float64() < background || c.Canary && random.Float64() < fails(second) {
				c.Symptom = classify.Failure
			}
			c.Ended = now
			calls = append(calls, c)
		}
		r.Add(calls, now)
		concern := NoConcern
		if second >= 70 {
			concern = Assess(r.Summary(now), 50, "v1").Concern
		}
		concerns = append(concerns, concern)
	}
	return concerns
}

func firstProof(concerns []Concern) int {
	for second, concern := range concerns {
		if concern == Proven {
			return second
		}
	}
	return 0
}

// during fails all requests in four seconds from each of the given ones, as a stall of three can.
func during(seconds ...int) func(int) float64 {
	return func(second int) float64 {
		for _, first := range seconds {
			if second >= first && second < first+4 {
				return 1
			}
		}
		return 0
	}
}

func TestOneStallOnlyHolds(t *testing.T) {
	for seed := range uint64(4) {
		concerns := busyRollout(seed, float64(seed%2)/100, during(70))
		if proof := firstProof(concerns); proof != 0 {
			t.Errorf("seed %d: proven in second %d", seed, proof)
		}
		if concerns[75] != Likely || concerns[119] != NoConcern {
			t.Errorf("seed %d: got %v", seed, concerns[70:])
		}
	}
}

func TestDifferenceThatLastsOrReturnsIsProven(t *testing.T) {
	for name, c := range map[string]struct {
		fails func(int) float64
		want  int
	}{
		"it lasts":   {during(70, 74, 78), 75},
		"it returns": {during(70, 100), 100},
	} {
		if proof := firstProof(busyRollout(1, 0.01, c.fails)); proof != c.want {
			t.Errorf("%s: proven in second %d, want %d", name, proof, c.want)
		}
	}
}

// A smoke test may send its requests in batches, one a second, and then wait for the verdict.
func TestBrokenBatchOfASmokeTestIsProven(t *testing.T) {
	for name, c := range map[string]struct {
		symptom         classify.Symptom
		broken, batches int
		wait            time.Duration // after the last one
	}{
		"the only batch":        {classify.Failure, 0, 1, 0},
		"the first of several":  {classify.Failure, 0, 5, 0},
		"the second of three":   {classify.Failure, 1, 3, 0},
		"the last of several":   {classify.Failure, 5, 6, BurstWait},
		"pages that are absent": {classify.NotFound, 5, 12, 0},
	} {
		r, now := NewRecorder(nil), start
		for batch := range c.batches {
			now = start.Add(time.Duration(batch) * time.Second)
			var calls []Call
			for client := range uint32(50) {
				one := call(1+client, "GET /cart", classify.None)
				if one.Canary && batch == c.broken {
					one.Symptom = c.symptom
				}
				one.Ended = now
				calls = append(calls, one)
			}
			r.Add(calls, now)
		}
		if got := Assess(r.Summary(now.Add(c.wait)), 50, "v1").Concern; got != Proven {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
