package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A provider rejects the first one or two attempts at each message, on both versions.
func TestRetryThatWorksAnywhereProvesNothing(t *testing.T) {
	for seed := range uint64(seeds) {
		s := newSite(seed)
		s.promoted = seed%2 == 0
		users, rejections, status := 2+s.random.Uint32N(18), 1+s.random.IntN(2), s.anyError()
		for range 40 {
			client, to := s.random.Uint32N(users), uint8(onNew)
			for attempt := 0; attempt <= rejections; attempt++ {
				s.send(to, client, save, errorIf(attempt < rejections, status))
				f := s.worst()
				if f.Level == Proven {
					t.Fatalf("seed %d: %s", seed, f.Describe("v2", "v1"))
				}
				if to == onNew && f.Test(s.now, s.promoted) != nil {
					to = fromTest
				} else {
					to = onNew
				}
			}
		}
	}
}

// reads has each failed read repeated and copied, as a proxy does. It returns the highest level.
func (s *site) reads(n int, client func() uint32, status func(attempt int, old bool) int) (highest Level) {
	for i := 0; i < n && highest < Proven; i++ {
		who, order := client(), []uint8{copied, repeated}
		if i%2 == 1 {
			order = []uint8{repeated, copied}
		}
		for attempt, to := range order {
			result := status(1+attempt, to == copied)
			s.send(to, who, board, result)
			if result == 200 {
				break
			}
		}
		s.send(onNew, who, board, status(0, false)) // a proxy reports it last
		highest = max(highest, s.worst().Level)
	}
	return highest
}

func TestCopyCountsOnlyIfTheReadFailsTwice(t *testing.T) {
	for seed := range uint64(seeds) {
		for rejections, want := range map[int]Level{1: Corroborated, 2: Corroborated, 0: Proven} {
			s, visitors := newSite(seed), uint32(0)
			client := func() uint32 { return s.random.Uint32N(6) }
			if seed%2 == 0 { // nobody comes back
				client = func() uint32 {
					visitors++
					return visitors
				}
			}
			got := s.reads(40, client, func(attempt int, old bool) int {
				return errorIf(attempt < rejections || rejections == 0 && !old, 500)
			})
			if got != want {
				t.Errorf("seed %d, %d rejections: got level %d, want %d", seed, rejections, got, want)
			}
		}
	}
}

// The new version refuses one client on purpose, while a provider rejects everybody's first read.
func TestOneClientsFailedRetriesProveNothing(t *testing.T) {
	const refused = 0
	for seed := range uint64(seeds) {
		s := newSite(seed)
		var who uint32
		client := func() uint32 {
			who = min(s.random.Uint32N(5), 2) // client 2 fails most
			return who
		}
		got := s.reads(80, client, func(attempt int, old bool) int {
			return errorIf(attempt == 0 || who == refused && !old, 500)
		})
		if got == Proven {
			t.Errorf("seed %d: %s", seed, s.worst().Describe("v2", "v1"))
		}
	}
}

func TestOthersDoNotEraseALockout(t *testing.T) {
	for seed := range uint64(seeds) {
		s := newSite(seed)
		users, locked, status := 5+s.random.Uint32N(12), 1+s.random.Uint32N(3), s.anyError()
		fault := func(client uint32, old bool) int { return errorIf(client < locked && !old, status) }
		level, _ := s.saves(int(25*users), users, fault)
		want := Suspected
		if locked > 1 && status >= 500 {
			want = Proven
		}
		if level < want || locked == 1 && level > Suspected {
			t.Errorf("seed %d: %d of %d users get %d: level %d, want %d", seed, locked, users, status, level, want)
		}
		if level == Proven {
			continue
		}
		for i := range 100 {
			s.send(onNew, 99, save, 200)
			if i%40 == 0 {
				s.send(onNew, 0, save, status)
			}
			if f := s.worst(); f.Level < Suspected {
				t.Fatalf("seed %d: the warning has ended after %d successes of another user", seed, i+1)
			}
		}
		s.now = s.now.Add(lockoutSeconds * time.Second)
		s.send(onNew, 99, save, 200)
		if f := s.worst(); f.Level >= Suspected {
			t.Errorf("seed %d: the warning outlasts the failures: %s", seed, f.Describe("v2", "v1"))
		}
	}
}

func TestUserWhoKeepsFailingOnAnUntriedRouteIsWarnedAbout(t *testing.T) {
	for name, c := range map[string]struct {
		standing donav1.ClientStanding
		status   int
		want     Level
	}{
		"server errors": {standingReturning, 500, Suspected},
		"a stranger":    {standingNew, 500, 0},
		"a wrong URL":   {standingReturning, 404, 0},
	} {
		s := newSite(1)
		s.identify = func(sample *donav1.CallSample) { sample.Standing = c.standing }
		for range 60 {
			s.send(onNew, 0, "GET /export", c.status)
			s.send(onNew, 1, board, 200)
		}
		if f := s.worst(); f.Level != c.want {
			t.Errorf("%s: got level %d, want %d: %s", name, f.Level, c.want, f.Describe("v2", "v1"))
		}
	}
}

func TestClientThatWasAlwaysRefusedIsNoLockout(t *testing.T) {
	// Before a release, the client z has had another hash, y.
	for name, c := range map[string]struct {
		before       string
		proxyHistory bool
	}{
		"the old version has just refused it": {strings.Repeat("a:old:200 ", 20) + "z:old:401", false},
		"its share is usual":                  {"y:old:401 a:old:200 b:old:200 c:old:200 d:old:200", false},
		"it has never worked for it":          {"y:old:401" + strings.Repeat(" a:old:200", 20), true},
	} {
		s := newSite(1)
		s.play(10, c.before)
		s.identify = func(sample *donav1.CallSample) { sample.WorksOnStable = c.proxyHistory }
		s.play(40, "z:new:401 a:new:200 b:new:200 c:new:200 d:new:200")
		if f := s.worst(); f.Level >= Suspected {
			t.Errorf("%s: got %s", name, f.Describe("v2", "v1"))
		}
	}
}

func TestRestoredVersionIsJudgedForEverySymptom(t *testing.T) {
	for name, c := range map[string]struct {
		ownPage, servedBefore bool
		status                int
		want                  Level
	}{
		"it refuses what it used to accept":   {true, true, 409, Proven},
		"a tab of the rejected version":       {false, true, 409, Suspected},
		"a feature of the rejected version":   {true, false, 405, Suspected},
		"server errors count from every page": {false, false, 500, Proven},
	} {
		s := newSite(1)
		s.stored.Restored = true
		if c.servedBefore {
			s.stored.Before = slices.Clone(s.stored.Usual)
		}
		s.identify = func(sample *donav1.CallSample) { sample.OwnPage = c.ownPage }
		if got, _ := s.saves(60, 5, brokenWith(c.status)); got != c.want {
			t.Errorf("%s: got level %d, want %d", name, got, c.want)
		}
	}
}
