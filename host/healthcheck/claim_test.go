package healthcheck_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
)

// On Redis each scan can be a round trip during which no other write proceeds.
func TestClaimSkipsABacklogInFewScans(t *testing.T) {
	const backlog = 900
	d := newDesk(t)
	counter := &reading{Store: d.store}
	d.broker = healthcheck.New(healthcheck.Options{Store: counter, Planes: map[string]healthcheck.Plane{"service": d.fleet}, Rules: rules})
	ids := make([]string, backlog+10)
	for i := range ids {
		ids[i] = fmt.Sprintf("%04d", i)
	}
	d.fleet.put("web", 1, ids...)
	d.look()
	d.advance(2 * time.Second)
	// Tasks whose lease expired are reserved for the other checker for a while.
	if got := d.claim(healthcheck.Claim{Checker: "one", Most: backlog, Scope: backlog}); len(got) != backlog {
		t.Fatalf("claimed %d tasks, want %d", len(got), backlog)
	}
	d.advance(rules.Deadline())
	if got := d.claim(healthcheck.Claim{Checker: "two", Most: 10, Scope: 10}); len(got) != 10 {
		t.Fatalf("claimed %d tasks, want 10", len(got))
	}
	d.advance(rules.Deadline() + 6*time.Second)

	counter.scans = 0
	tasks, _, err := d.broker.Claim(t.Context(), healthcheck.Claim{Checker: "one", Most: 2, Scope: 64})
	if err != nil {
		t.Fatal(err)
	}
	if len(tasks) != 2 || tasks[0].ID != ids[backlog] || tasks[1].ID != ids[backlog+1] {
		t.Errorf("got %v, want the first two tasks after the backlog", tasks)
	}
	if counter.scans > 20 {
		t.Errorf("the claim made %d scans, want at most 20", counter.scans)
	}
}
