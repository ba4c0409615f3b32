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

	history     time.Duration // how long the site has traffic before the release
	absence     time.Duration // how long its clients then stay away
	observation time.Duration // how long the release is followed after that, at most

	mishaps map[mishap]time.Duration // when each occurs, after the absence
	fix     fix                      // empty = none
	fault   fault                    // zero = none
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
)

var mishapPercent = map[mishap]int{
	wrongPasswords: 40, invalidForms: 60, deletedRecord: 30, oldBug: 30, bots: 40, rateLimit: 15, shortOutage: 15, longOutage: 10,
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
}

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
		p.fault = generateFault(random, p.callers > 0)
	case random.IntN(3) == 0:
		p.fix = choose(random, fixes...)
	}
	if p.fix == ownerCheck && p.users == 1 { // there is no other owner
		p.fix = strictForm
	}
	return p
}

func generateFault(random *rand.Rand, hasAPI bool) fault {
	f := fault{symptom: choose(random, slices.Sorted(maps.Keys(symptoms))...), share: choose(random, 1, 1, 0.5)}
	if random.IntN(4) == 0 { // server errors are the most common
		f.symptom = "failure"
	}
	targets := []action{viewBoard, viewNote, saveNote, archiveNote, everyAction}
	if hasAPI {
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
	return f
}

func (p releasePlan) has(m mishap) bool {
	_, found := p.mishaps[m]
	return found
}

func (p releasePlan) healthy() bool   { return p.fault == fault{} }
func (p releasePlan) hasOutage() bool { return p.has(shortOutage) || p.has(longOutage) }

func (p releasePlan) String() string {
	return fmt.Sprintf("users=%d pause=%s visitors=%t callers=%d proxies=%d absence=%s mishaps=%v fix=%q fault=%q on %q share=%g delay=%s",
		p.users, p.pause, p.visitors, p.callers, p.proxies, p.absence, p.mishaps, p.fix, p.fault.symptom, p.fault.action.name, p.fault.share, p.fault.delay)
}
