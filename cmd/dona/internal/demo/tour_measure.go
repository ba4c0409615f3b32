package demo

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
)

// users is the number of the shop's customers.
const users = 100

// A where selects instances. An empty field matches all.
type where struct{ service, variant, region string }

func (w where) includes(c instanceConfig) bool {
	filled := where{cmp.Or(w.service, c.Service), cmp.Or(w.variant, c.Variant), cmp.Or(w.region, c.Region)}
	return filled == where{c.Service, c.Variant, c.Region}
}

// A reading is what one instance has counted.
type reading struct {
	instanceConfig
	instanceCounts
}

// A measurement has a reading of each instance, oldest instance first.
type measurement []reading

// since subtracts an earlier measurement of the same instances.
func (m measurement) since(before measurement) (out measurement) {
	for i, r := range m {
		r.Orders = subtract(r.Orders, before[i].Orders)
		r.Callers = subtract(r.Callers, before[i].Callers)
		r.Flagged = subtract(r.Flagged, before[i].Flagged)
		r.Confirmed -= before[i].Confirmed
		out = append(out, r)
	}
	return out
}

func subtract(after, before map[string]int) map[string]int {
	out := map[string]int{}
	for key, n := range after {
		if n != before[key] {
			out[key] = n - before[key]
		}
	}
	return out
}

func (m measurement) sum(match where, count func(reading) int) (n int) {
	for _, r := range m {
		if match.includes(r.instanceConfig) {
			n += count(r)
		}
	}
	return n
}

// orders returns how many orders the matching instances received.
func (m measurement) orders(match where) int {
	return m.ordersFrom(euRegion, match) + m.ordersFrom(usRegion, match)
}

func (m measurement) ordersFrom(origin string, match where) int {
	return m.sum(match, func(r reading) int { return r.Orders[origin] })
}

// flagged returns the users for whom the flag was on.
func (m measurement) flagged() map[string]int {
	all := map[string]int{}
	for _, r := range m {
		maps.Copy(all, r.Flagged)
	}
	return all
}

// A batch is some orders, as their customers and the servers saw them.
type batch struct {
	measurement
	sent, failed int
	firstFailure string
}

func (b *batch) note(err error) {
	b.sent++
	if err != nil {
		b.failed++
		b.firstFailure = cmp.Or(b.firstFailure, strings.TrimSpace(err.Error()))
	}
}

// claim is true if ok is, and no order of the batch failed.
func (b batch) claim(ok bool, format string, args ...any) Claim {
	text := fmt.Sprintf(format, args...)
	if b.failed > 0 {
		return Claim{false, fmt.Sprintf("%s; %d of %d orders failed, the first with: %s", text, b.failed, b.sent, b.firstFailure)}
	}
	return Claim{ok && b.sent > 0, text}
}
