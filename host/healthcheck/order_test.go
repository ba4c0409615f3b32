package healthcheck_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
)

func TestPlanesTakeTurns(t *testing.T) {
	d, backlog := newDesk(t), newFleet()
	d.broker = healthcheck.New(healthcheck.Options{Store: d.store, Planes: map[string]healthcheck.Plane{"service": d.fleet, "import": backlog}, Rules: rules})
	reconcile := func() {
		if err := d.broker.Look(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		d.advance(2 * time.Second)
	}
	for i := range 3 {
		backlog.put(fmt.Sprint("upstream", i), 1, "a", "b")
	}
	reconcile()
	d.fleet.put("checkout", 1, "a", "b")
	reconcile()
	var planes []string
	for range 5 {
		tasks, _, err := d.broker.Claim(t.Context(), healthcheck.Claim{Checker: "one", Most: 1, Scope: 64})
		if err != nil || len(tasks) != 1 {
			t.Fatalf("claimed %v, %v", tasks, err)
		}
		planes = append(planes, tasks[0].Plane)
	}
	if want := []string{"import", "service", "import", "service", "import"}; !slices.Equal(planes, want) {
		t.Errorf("claimed from %v, want %v", planes, want)
	}
}

func TestFirstChecksAreSpreadInIDOrder(t *testing.T) {
	d := newDesk(t)
	d.broker = healthcheck.New(healthcheck.Options{Store: d.store, Planes: map[string]healthcheck.Plane{"service": d.fleet}, Rules: rules})
	ids := make([]string, 600) // several transactions
	for i := range ids {
		ids[i] = fmt.Sprintf("%03d", i)
	}
	d.fleet.put("checkout", 1, ids...)
	d.look()
	var checked []string
	for range 2 {
		d.advance(time.Second / 2)
		tasks := d.claim(healthcheck.Claim{Checker: "one", Most: len(ids), Scope: len(ids)})
		if len(tasks) < len(ids)/4 {
			t.Errorf("%d of %d tasks are due in half of the first second", len(tasks), len(ids))
		}
		for _, task := range tasks {
			checked = append(checked, task.ID)
		}
	}
	if !slices.Equal(checked, ids) {
		t.Errorf("checked in the order %v", checked)
	}
}
