package inspect

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/shape"
)

// A clockedTable counts the responses that it reads.
type clockedTable struct {
	Table
	now time.Time
}

// offer sends ten responses a second.
func (c *clockedTable) offer(duration time.Duration, request func() Request, variant, document string) (read int) {
	for end := c.now.Add(duration); c.now.Before(end); c.now = c.now.Add(time.Second / 10) {
		if r := request(); c.Admit(r, variant, c.now) {
			read++
			c.Observe(r, Response{Shape: shape.Of("application/json", []byte(document), true), Variant: variant}, c.now)
		}
	}
	return read
}

func TestKnownShapeIsRarelyReadUntilItChanges(t *testing.T) {
	table := &clockedTable{now: time.Unix(1, 0)}
	table.Follow(Release{New: "v2", Old: "v1"})
	orders := func() Request { return Request{Route: 1} }
	table.offer(5*time.Hour, orders, "v1", `{"id":1}`)
	if read := table.offer(10*time.Minute, orders, "v1", `{"id":1}`); read != 10 {
		t.Errorf("read %d responses of a known shape, want one a minute", read)
	}
	for _, next := range [][2]string{{"v2", `{"id":"1"}`}, {"v1", `{"id":1}`}} {
		if read := table.offer(time.Minute, orders, next[0], next[1]); read < 60*maxGroupResponses {
			t.Errorf("read only %d responses of %s after a change", read, next[0])
		}
	}
}

func TestTableStaysWithinItsLimits(t *testing.T) {
	table, route := &clockedTable{now: time.Unix(1, 0)}, uint32(0)
	newRoute := func() Request {
		route++
		return Request{Route: route}
	}
	table.offer(5*time.Minute, newRoute, "v1", `{"id":1}`)
	admitted := 0
	for range 10 * maxResponses {
		if table.Admit(newRoute(), "v1", table.now) {
			admitted++
		}
	}
	if admitted != maxResponses || len(table.groups) > maxGroups {
		t.Errorf("admitted %d responses in a second, and has %d groups", admitted, len(table.groups))
	}
}
