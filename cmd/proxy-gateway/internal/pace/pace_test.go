package pace

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

type clock struct{ time.Time }

func (c *clock) now() time.Time       { return c.Time }
func (c *clock) pass(d time.Duration) { c.Time = c.Add(d) }

func newClock() *clock { return &clock{time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)} }

func TestRetryAfter(t *testing.T) {
	for _, c := range []struct {
		value, date string
		want        time.Duration
	}{
		{"60", "", time.Minute},
		{" 1.5 ", "", 1500 * time.Millisecond},
		{"0", "", time.Second},
		{"99999999999999999999999", "", MaxPause},
		{"Fri, 08 Jan 2027 12:02:00 GMT", "", 2 * time.Minute},
		{"Fri, 08 Jan 2027 09:02:00 GMT", "Fri, 08 Jan 2027 09:00:00 GMT", 2 * time.Minute},
		{"Fri, 08 Jan 2027 11:00:00 GMT", "soon", time.Second},
		{"", "", 0},
		{"-5", "", 0},
		{"NaN", "", 0},
		{"soon", "", 0},
	} {
		if got := RetryAfter(c.value, c.date, newClock().Time); got != c.want {
			t.Errorf("%q at %q: got %v, want %v", c.value, c.date, got, c.want)
		}
	}
}

func TestPauseWithoutATimeDoublesUntilRequestsPass(t *testing.T) {
	c := newClock()
	table, q := NewTable(c.now), &Request{Site: "shop", Client: 1}
	refuseAfter := func(requests int) time.Duration {
		for range requests {
			c.pass(table.Delay(q, "a").For)
			table.Take(q, "a")
		}
		return table.Pause(Pause{Site: "shop", ProxyID: "a"})
	}
	var got []time.Duration
	for _, requests := range []int{1, 0, 1, 1, 5} {
		got = append(got, refuseAfter(requests))
	}
	if fmt.Sprint(got) != "[5s 5s 10s 20s 5s]" {
		t.Errorf("paused for %v", got)
	}
	if got := table.Pause(Pause{Site: "shop", ProxyID: "a", For: time.Second}); got != 5*time.Second {
		t.Errorf("a late response shortened the pause to %v", got)
	}
}

func TestRequestsResumeGradually(t *testing.T) {
	c := newClock()
	table, q := NewTable(c.now), &Request{Site: "shop", Client: 1}
	c.pass(table.Pause(Pause{Site: "shop", ProxyID: "a", For: time.Minute, Latency: 50 * time.Millisecond}))
	var gaps []time.Duration
	for range rampLength + 1 {
		if delay := table.Take(q, "a"); delay.For > 0 {
			t.Fatalf("request %d must wait %v", len(gaps), delay.For)
		}
		gaps = append(gaps, table.Delay(q, "a").For)
		c.pass(gaps[len(gaps)-1])
	}
	if got := fmt.Sprint(gaps[0], gaps[rampStep], gaps[rampLength]); got != "100ms 50ms 0s" {
		t.Errorf("the gaps are %s", got)
	}
}

func TestRateHoldsInEveryWindow(t *testing.T) {
	for seed := range uint64(20) {
		random, c := rand.New(rand.NewPCG(seed, 1)), newClock()
		rate := Rate{Requests: 1 + random.IntN(10), Period: time.Duration(1+random.IntN(30)) * time.Second}
		table, q := NewTable(c.now), &Request{Site: "shop", Rate: rate, Client: 1}
		var starts []time.Time
		for range 500 {
			c.pass(time.Duration(random.Int64N(int64(rate.Period) / int64(rate.Requests))))
			if delay := table.Take(q, "a"); delay.For > 0 {
				c.pass(delay.For)
				if again := table.Take(q, "a"); again.For > 0 {
					t.Fatalf("seed %d: after waiting as told, %v are left", seed, again.For)
				}
			}
			starts = append(starts, c.Time)
			table.Prune()
		}
		for i := rate.Requests; i < len(starts); i++ {
			if starts[i].Sub(starts[i-rate.Requests]) <= rate.Period {
				t.Fatalf("seed %d: request %d exceeds %v", seed, i, rate)
			}
		}
	}
}

func TestTableIsBounded(t *testing.T) {
	c := newClock()
	table, busy := NewTable(c.now), &Request{Site: "busy", Client: 1}
	table.Pause(Pause{Site: "busy", ProxyID: "a", For: time.Hour})
	for i := range maxPairs + 1000 {
		table.Take(&Request{Site: fmt.Sprint(i), Rate: Rate{5, time.Minute}, Client: 1}, "a")
		table.Pause(Pause{Site: "busy", ProxyID: "a", Who: uint64(2 * (i + 1)), For: time.Hour})
	}
	if table.pairs > maxPairs || table.Evicted() == 0 || table.Delay(busy, "a").For != time.Hour {
		t.Errorf("%d pairs, %d evicted, and the busy site is paused for %v", table.pairs, table.Evicted(), table.Delay(busy, "a").For)
	}
	c.pass(2 * time.Hour)
	table.Prune()
	if table.pairs != 0 || table.starts != 0 || table.watched.Load() != 0 {
		t.Errorf("%d pairs, %d starts and %d sites remain", table.pairs, table.starts, table.watched.Load())
	}
}

func TestPageIsRetriedOnceAMinute(t *testing.T) {
	c := newClock()
	retries, page, claims := NewRetries(c.now), Page{Site: 1, URL: 2, Request: 3}, 0
	for range 300 {
		if retries.Claim(t.Context(), page) != Never {
			claims++
			retries.Finish(page, false)
		}
		c.pass(time.Second)
	}
	if claims != 5 {
		t.Errorf("%d retries in five minutes", claims)
	}
}
