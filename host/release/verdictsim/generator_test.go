package verdictsim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// A releasePlan is a whole generated release: a site, what happens to it regardless of the
// version, and what the new version changes. It depends only on its seed.
type releasePlan struct {
	seed uint64

	users    int           // who are logged in
	pause    time.Duration // the mean time between a user's actions
	visitors bool          // one-time visitors read the public pages
	callers  int           // programs with an API key and no cookies
	proxies  int
	// withoutUnits turns sticky sessions off, so that only their addresses tell the clients apart.
	withoutUnits bool
	ownPaths     bool  // each user's notes have a path of their own
	crowd        crowd // zero = none

	history     time.Duration // how long the site has traffic before the release
	absence     time.Duration // how long its clients then stay away
	observation time.Duration // how long the release is followed after that, at most

	mishaps map[mishap]time.Duration // when each occurs, after the absence
	fix     fix                      // empty = none
	fault   fault                    // zero = none
}

// A crowd of visitors is there until shortly after the promotion. The new version stalls once, which
// does not make it faulty.
type crowd struct {
	rate       int           // requests per second
	background float64       // the share of them that fails on both versions
	begin      time.Duration // of the stall, after the release
	duration   time.Duration
	holds      bool    // its requests wait until it ends
	fails      float64 // the share of them that fails
}

// A mishap would happen with either version.
type mishap string

const (
	wrongPasswords mishap = "wrong passwords"
	invalidForms   mishap = "invalid forms"
	deletedRecord  mishap = "a deleted record"
	oldBug         mishap = "an old bug"
	bots           mishap = "bots"
	rateLimit      mishap = "a rate limit"
	shortOutage    mishap = "a short outage"
	longOutage     mishap = "a long outage"
	staleTab       mishap = "a stale tab"
	// From then on, a provider rejects the first attempts of each save, or of each read of a note.
	rejectedWrites mishap = "rejected first writes"
	rejectedReads  mishap = "rejected first reads"
)

var mishapPercent = map[mishap]int{
	wrongPasswords: 40, invalidForms: 60, deletedRecord: 30, oldBug: 30, bots: 40, rateLimit: 15, shortOutage: 15, longOutage: 10,
	staleTab: 15, rejectedWrites: 10, rejectedReads: 10,
}

// A fix makes a healthy version reject requests that the old one accepted.
type fix string

const (
	captcha         fix = "a CAPTCHA"
	removedEndpoint fix = "a removed endpoint"
	strictParameter fix = "a strict parameter"
	strictForm      fix = "a strict form"
	ownerCheck      fix = "an owner check"
)

var fixes = []fix{captcha, removedEndpoint, strictParameter, strictForm, ownerCheck}

// A fault breaks valid requests behind the login, where a rehearsal cannot find it.
type fault struct {
	symptom string        // a key of symptoms
	action  action        // or everyAction
	share   float64       // of those requests
	delay   time.Duration // after the promotion; 0 = from the start
	users   int           // only this many meet it; 0 = all
	// migrates means that the old version refuses saves once the fault has begun.
	migrates bool
}

// lostSessions stands in for a symptom. The new version rejects and ends every session that it gets.
const lostSessions = "lost sessions"

// crashes stands in for a symptom too. The request ends the new version's process, which then restarts.
const crashes = "crashes"

var everyAction = action{name: "everything"}

func choose[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func between(random *rand.Rand, low, high time.Duration) time.Duration {
	return (low + time.Duration(random.Int64N(int64(high-low)))).Round(time.Millisecond)
}

// generateRelease gives every third seed a fault, and a third of the others a fix.
func generateRelease(seed uint64) releasePlan {
	random := rand.New(rand.NewPCG(seed, 3))
	p := releasePlan{
		seed:     seed,
		users:    choose(random, 1, 1, 2, 4, 4, 8, 8, 20, 50, 200),
		visitors: random.IntN(2) == 0,
		callers:  choose(random, 0, 0, 1, 3),
		proxies:  choose(random, 1, 2),
		absence:  choose(random, 0, 15*time.Minute),
		mishaps:  map[mishap]time.Duration{},

		withoutUnits: random.IntN(6) == 0,
	}
	// Each user of a larger site is less active.
	p.pause = choose(random, 20*time.Second, time.Minute) + time.Duration(p.users)*time.Second/2
	p.history, p.observation = 30*time.Minute, time.Hour
	if p.users >= 20 { // they use every route sooner
		p.history = 10 * time.Minute
	}
	for _, m := range slices.Sorted(maps.Keys(mishapPercent)) {
		if random.IntN(100) < mishapPercent[m] {
			p.mishaps[m] = between(random, 0, 8*time.Minute)
		}
	}
	switch {
	case seed%3 == 0:
		p.fault = generateFault(random, p)
	case random.IntN(3) == 0:
		p.fix = choose(random, fixes...)
	}
	if p.fix == ownerCheck && p.users == 1 { // there is no other owner
		p.fix = strictForm
	}
	addPlainCase(rand.New(rand.NewPCG(seed, 5)), &p)
	return p
}

// addPlainCase gives some releases a case that a limit on the error rate may get right.
func addPlainCase(random *rand.Rand, p *releasePlan) {
	switch kind := random.IntN(10); {
	case p.healthy() && kind == 0:
		p.crowd, p.absence = generateCrowd(random), 0
	case p.healthy():
		p.ownPaths = kind == 1
	case kind == 0:
		p.ownPaths, p.absence = true, 0
		p.fault = fault{symptom: "failure", action: saveNote, share: 1}
	case kind <= 2:
		p.fault = fault{symptom: "failure", action: everyAction, share: choose(random, 0.07, 0.1, 0.15), delay: p.fault.delay}
	case kind == 3:
		p.fault = fault{symptom: crashes, action: archiveNote, share: 1, delay: p.fault.delay}
	}
}

func generateCrowd(random *rand.Rand) crowd {
	c := crowd{
		rate:       choose(random, 20, 20, 20, 100, 100, 100, 100, 1000),
		background: choose(random, 0, 0.01),
		begin:      between(random, 10*time.Second, 130*time.Second),
		duration:   choose(random, time.Second, 2*time.Second, 3*time.Second),
		holds:      random.IntN(3) > 0,
		fails:      choose(random, 0.3, 1),
	}
	if c.holds && random.IntN(2) == 0 {
		c.fails = 0
	}
	return c
}

// isThin reports whether all routes fail now and then.
func (f fault) isThin() bool { return f.share > 0 && f.share < 0.5 }

func generateFault(random *rand.Rand, p releasePlan) fault {
	f := fault{symptom: choose(random, slices.Sorted(maps.Keys(symptoms))...), share: choose(random, 1, 1, 0.5)}
	if random.IntN(4) == 0 { // server errors are the most common
		f.symptom = "failure"
	}
	targets := []action{viewBoard, viewNote, saveNote, archiveNote, everyAction}
	if p.callers > 0 {
		targets = append(targets, createItem)
	}
	f.action = choose(random, targets...)
	switch f.symptom {
	case "graphql-error":
		f.action = addTag
	case "redirect-loop": // a write that redirects to its own URL has succeeded
		f.action = choose(random, viewBoard, viewNote)
	}
	if random.IntN(3) == 0 { // within the standby time, so that a rollback is possible
		f.delay = between(random, 30*time.Second, 3*time.Minute)
	}
	if p.users < 4 {
		return f
	}
	switch random.IntN(10) {
	case 0, 1:
		symptom := choose(random, "failure", "failure", "denied", "client-error", "not-found")
		return fault{symptom: symptom, action: choose(random, viewNote, saveNote), share: 1, delay: f.delay, users: 2}
	case 2:
		return fault{symptom: "failure", action: viewBoard, share: 1, delay: between(random, 30*time.Second, 3*time.Minute), migrates: true}
	case 3:
		return fault{symptom: lostSessions, action: everyAction, share: 1}
	case 4:
		if p.visitors {
			return fault{symptom: "failure", action: loadIcon, share: 1}
		}
	}
	return f
}

// breaksUsualRoute reports whether a route that the users often use always fails for all of them.
func (f fault) breaksUsualRoute() bool {
	special := f.migrates || f.symptom == lostSessions || f.symptom == crashes
	rare := f.users > 0 || f.action == loadIcon
	return f.share == 1 && !special && !rare
}

func (p releasePlan) has(m mishap) bool {
	_, found := p.mishaps[m]
	return found
}

func (p releasePlan) healthy() bool { return p.fault == fault{} }
func (p releasePlan) hasOutage() bool {
	return p.has(shortOutage) || p.has(longOutage) || p.rejectsFirstAttempts()
}

func (p releasePlan) rejectsFirstAttempts() bool {
	return p.has(rejectedWrites) || p.has(rejectedReads)
}

func (p releasePlan) String() string {
	return fmt.Sprintf("users=%d pause=%s visitors=%t callers=%d proxies=%d without_units=%t own_paths=%t crowd=%+v absence=%s mishaps=%v fix=%q fault=%q on %q share=%g delay=%s affected=%d migrates=%t",
		p.users, p.pause, p.visitors, p.callers, p.proxies, p.withoutUnits, p.ownPaths, p.crowd, p.absence, p.mishaps, p.fix,
		p.fault.symptom, p.fault.action.name, p.fault.share, p.fault.delay, p.fault.users, p.fault.migrates)
}
