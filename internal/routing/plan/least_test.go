package plan_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var comparing = []donav1.Algorithm{donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS, peakEWMA}

func TestPeakEWMAAvoidsTheSlowOfTwoAndTriesItAgain(t *testing.T) {
	for _, weights := range [][]uint32{{100, 100}, {100, 300}, {300, 100}} {
		synctest.Test(t, func(t *testing.T) {
			c := candidates(weights...)
			got := caller(t, ewmaOf(t, 2, c), c, 20_000, func(i int) (time.Duration, bool) {
				return 5*time.Millisecond + time.Duration(i)*300*time.Millisecond, true
			})
			if got[1] < 2 || got[1] > 20 {
				t.Errorf("weights %v: calls of 5 and 305 ms: %v", weights, got)
			}
		})
	}
}

func TestABusyCandidateIsNeverComparedWithItself(t *testing.T) {
	for _, algorithm := range comparing {
		for _, choices := range []uint32{2, 3} {
			for _, tried := range [][]string{nil, {"e2"}} {
				c := candidates(100, 100, 100)[:2+len(tried)]
				c[0].Load.Begin()
				p := planOf(algorithm)
				p.Choices = choices
				k := newPicker(t, p, c)
				for range 1000 {
					if i, _ := k.Pick(0, tried); i != 1 {
						t.Fatalf("%s, %d choices, tried %v: picked %d instead of the idle candidate", algorithm, choices, tried, i)
					}
				}
			}
		}
	}
}

func TestIdleCandidatesKeepTheirWeights(t *testing.T) {
	const calls = 20_000
	for _, algorithm := range comparing {
		for _, light := range []uint32{1, 10, 25, 50} {
			synctest.Test(t, func(t *testing.T) {
				c := candidates(100-light, light)
				got := caller(t, newPicker(t, planOf(algorithm), c), c, calls, func(int) (time.Duration, bool) {
					return 8*time.Millisecond + rand.N(4*time.Millisecond), true
				})
				want, tolerance := float64(light)/100, 0.02
				if algorithm == peakEWMA { // two different draws go to the lower estimate
					tolerance += want * (1 - want)
				}
				if share := float64(got[1]) / calls; math.Abs(share-want) > tolerance {
					t.Errorf("%s: weight %d of 100 has the share %.3f", algorithm, light, share)
				}
			})
		}
	}
}

// An endpoint that is warming up is idle most of the time.
func TestALightCandidateDoesNotGetEveryOverlappingCall(t *testing.T) {
	for _, algorithm := range comparing {
		for _, latency := range []time.Duration{0, time.Minute} {
			c := candidates(99, 1)
			c[0].Load.Observe(latency, true)
			c[1].Load.Observe(latency, true)
			c[0].Load.Begin()
			if got := counts(t, newPicker(t, planOf(algorithm), c), 2, 10_000); got[1] > 400 {
				t.Errorf("%s, latency %v: weights 99 and 1 got %v", algorithm, latency, got)
			}
		}
	}
}
