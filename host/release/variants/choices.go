package variants

import (
	"cmp"
	"math"
	"slices"

	"github.com/dodona-project/dodona/host/store"
)

// Choices are the variants that an operator may want to release or return to.
type Choices struct {
	Running   []string // with an eligible endpoint, newest first
	Newest    string   // the first of Running, if its age is certain
	Serving   []string // with weight or, without weights, all that may serve
	Weighted  bool
	Served    []string // that have had all traffic, newest first; they may have stopped
	Unordered []string // that wait for an operator to choose one, because a restore has lost their order
}

// Choices orders the variants by the service's history. Without automatic rollouts, a variant enters
// that when it is first released. Until then only its endpoints have an age, which a restart resets.
func (m *Manager) Choices(tx store.ReadTx, service string) (Choices, error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return Choices{}, err
	}
	c := Choices{Serving: l.withRequests(), Weighted: len(l.serving) > 0}
	registeredMS := map[string]int64{}
	for _, variant := range l.present {
		if l.eligible[variant] == 0 || l.record(variant) != nil {
			continue
		}
		instances, err := m.Records.Instances(tx, service, variant)
		if err != nil {
			return Choices{}, err
		}
		registeredMS[variant] = math.MaxInt64
		for _, e := range instances {
			registeredMS[variant] = min(registeredMS[variant], e.RegisteredMs)
		}
		c.Running = append(c.Running, variant)
	}
	slices.SortStableFunc(c.Running, func(a, b string) int { return cmp.Compare(registeredMS[b], registeredMS[a]) })
	for _, v := range slices.Backward(l.Variants) {
		if v.Outcome == promoted {
			c.Served = append(c.Served, v.Variant)
		}
		if l.eligible[v.Variant] > 0 {
			c.Running = append(c.Running, v.Variant)
		}
		if v.Stage == waiting && v.Unordered && v.Blocker != "" {
			c.Unordered = append(c.Unordered, v.Variant)
		}
	}
	first := cmp.Or(c.Running...)
	inHistory := len(registeredMS) == 0 && !l.record(first).GetUnordered()
	onlyNewcomer := len(registeredMS) == 1 && registeredMS[first] > l.rollout.GetCreatedMs()
	if inHistory || onlyNewcomer {
		c.Newest = first
	}
	return c, nil
}
