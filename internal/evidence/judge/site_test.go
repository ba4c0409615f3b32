package judge

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	save, board = "POST /save", "GET /board"

	standingNew       = donav1.ClientStanding_CLIENT_STANDING_NEW
	standingReturning = donav1.ClientStanding_CLIENT_STANDING_RETURNING
)

// A site feeds a record as callers would. Its routes have worked before.
type site struct {
	*Record
	random   *rand.Rand
	now      time.Time
	promoted bool
	identify func(*donav1.CallSample) // optional
}

func newSite(seed uint64) *site {
	s := &site{Record: Open(&statev1.ReleaseOutcomes{}), random: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(1e9, 0), promoted: true}
	for client := range uint32(20) {
		s.send(onOld, client, save, 200)
		s.send(onOld, client, board, 200)
	}
	return s
}

// Besides onOld, fromTest and copied, these say where a request goes.
const (
	onNew    = 0
	repeated = inconclusive // by the proxy, on the new version
)

// outcome takes one to five seconds.
func (s *site) outcome(to uint8, client uint32, route string, status int) Outcome {
	s.now = s.now.Add(time.Duration(1+s.random.IntN(5)) * time.Second)
	sample := &donav1.CallSample{Route: route, Visitor: 1 + client, Network: 1000 + client, Standing: standingReturning, WithoutCredentials: true, Test: to == fromTest || to == copied}
	sample.Repetition, sample.Uncounted = to == repeated, to == repeated || to == copied
	if s.identify != nil {
		s.identify(sample)
	}
	return Outcome{Old: to != onNew && to != repeated, Symptom: classify.Status(status), Code: fmt.Sprint(status), Ended: s.now, Received: s.now, Sample: sample}
}

// send stores and reopens the record, as a report does.
func (s *site) send(to uint8, client uint32, route string, status int) {
	s.Add(s.outcome(to, client, route, status))
	s.Flush()
	s.Record = Open(s.stored)
}

func (s *site) worst() Finding {
	for _, f := range s.Evaluate(Question{Promoted: s.promoted}) {
		if !f.Redundant {
			return f
		}
	}
	return Finding{}
}

// saves has random users save, until a proof. They retry a failure once, which a test moves to the old
// version. It returns the highest level, and the number of failures.
func (s *site) saves(n int, users uint32, status func(client uint32, old bool) int) (highest Level, failures int) {
	for ; n > 0 && highest < Proven; n-- {
		client := s.random.Uint32N(users)
		for range 2 {
			result := status(client, false)
			s.send(onNew, client, save, result)
			if result == 200 {
				break
			}
			failures++
			f := s.worst()
			highest = max(highest, f.Level)
			if f.Test(s.now, s.promoted) != nil {
				s.send(fromTest, client, save, status(client, true))
				break
			}
		}
	}
	return highest, failures
}

func (s *site) anyError() int { return []int{500, 503, 404, 403, 400}[s.random.IntN(5)] }

func errorIf(condition bool, status int) int {
	if condition {
		return status
	}
	return 200
}

func brokenWith(status int) func(uint32, bool) int {
	return func(_ uint32, old bool) int { return errorIf(!old, status) }
}
