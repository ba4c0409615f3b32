//go:build linux

package apps

import (
	"fmt"
	"slices"
	"time"
)

const (
	// The time between two actions of a site's users.
	humanPace = 6 * time.Second
	fastPace  = 3 * time.Second

	accounts  = 5 // user1 to user5
	typoCount = 5
)

// A usage describes a site's regular users, who act in turn before and during a release.
type usage struct {
	arrive client   // optional; what each user does once, such as logging in
	users  []client // each user's action; a mistake must break the first one
	pace   time.Duration

	writes    bool // a mistake breaks only the users' writes
	rejection int  // if set, a healthy version must return this status at least typoCount times
}

func times(count int, c client) []client { return slices.Repeat([]client{c}, count) }

func (v *visitor) account() string { return fmt.Sprint("user", (v.number-1)%accounts+1) }

// begin lets each user arrive and act twice.
func (u *usage) begin(visitors []*visitor) error {
	for i, v := range visitors {
		steps := times(2, u.users[i])
		if u.arrive != nil {
			steps = slices.Insert(steps, 0, u.arrive)
		}
		if err := all(steps...)(v); err != nil {
			return err
		}
	}
	return nil
}

func (u *usage) traffic(visitors []*visitor) traffic {
	return func(n int, _ time.Duration) (time.Duration, error) {
		turn := n % len(visitors)
		began := time.Now()
		err := u.users[turn](visitors[turn])
		return time.Since(began) + u.pace, err
	}
}

// checkFailures checks that failed writes have caused a rollback.
func (u *usage) checkFailures(s *site, r result) {
	if u.writes && r.failedVisits == 0 {
		s.t.Errorf("no write failed, so the rollback has another cause: %s", r.reason)
	}
}

// confirmRejections checks the case itself: the canary must have rejected the scraper or the typos.
func (u *usage) confirmRejections(s *site) {
	if u.rejection == 0 {
		return
	}
	if count := s.canaryRequests(u.rejection); count < typoCount {
		s.t.Errorf("the case is invalid: v2 returned %d only %d times", u.rejection, count)
	}
}

// mistype makes the first user who reaches v2 enter typoCount wrong passwords there. The clients in
// next run after the last one.
func mistype(wrongLogin client, next ...client) client {
	return func(v *visitor) error {
		s := v.site
		if s.typist == nil && v.version == "v2" {
			s.typist = v
		}
		if s.typist != v || s.typos == typoCount {
			return nil
		}
		for v.version == "v2" {
			if err := wrongLogin(v); err != nil {
				return err
			}
			if v.version == "v2" {
				s.typos++
				s.t.Logf("v2 rejected wrong password %d of %s", s.typos, v.account())
			}
			time.Sleep(humanPace)
			if s.typos == typoCount {
				return all(next...)(v)
			}
		}
		return nil
	}
}
