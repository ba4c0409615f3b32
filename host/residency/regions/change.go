package regions

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Limits of the table.
const (
	MaxRegions    = limits.RegionsPerRule // a boundary's regions become a residency rule
	MaxBoundaries = 16                    // each has its own snapshot of every watched service
	MaxNetworks   = 64                    // of one region
)

// Merge validates a request, and returns the region that results from it.
func (t *Table) Merge(req *donav1.SetRegionRequest) (*donav1.Region, error) {
	if err := cmp.Or(refusal.Check("name", limits.Name(req.Name)), refusal.Check("boundary", limits.OptionalName(req.GetBoundary()))); err != nil {
		return nil, err
	}
	if req.ClearNetworks && len(req.Networks) > 0 {
		return nil, refusal.Field("clear_networks", "cannot be combined with networks")
	}
	old := t.Get(req.Name)
	next := &donav1.Region{Name: req.Name, Boundary: old.GetBoundary(), Networks: old.GetNetworks()}
	if req.Boundary != nil {
		next.Boundary = *req.Boundary
	}
	var err error
	if req.ClearNetworks || len(req.Networks) > 0 {
		next.Networks, err = canonicalNetworks(req.Networks)
	}
	return next, err
}

func canonicalNetworks(texts []string) (networks []string, err error) {
	if len(texts) > MaxNetworks {
		return nil, refusal.Field("networks", "has %d entries: the limit is %d", len(texts), MaxNetworks)
	}
	for i, text := range texts {
		prefix, err := parseNetwork(strings.TrimSpace(text))
		if err != nil {
			return nil, refusal.Field(fmt.Sprintf("networks[%d]", i), "%v", err)
		}
		networks = append(networks, prefix.String())
	}
	slices.Sort(networks)
	return slices.Compact(networks), nil
}

func parseNetwork(text string) (netip.Prefix, error) {
	prefix, err := netip.ParsePrefix(text)
	switch {
	case err != nil:
		return prefix, fmt.Errorf("must be a network such as 10.1.0.0/16 or 2001:db8::/48, got %s", limits.QuoteOrEmpty(text))
	case prefix.Addr().Is4In6(): // addresses are compared in their IPv4 form, so it would match none
		return prefix, fmt.Errorf("must be written as an IPv4 network, got %s", limits.Quote(text))
	case prefix != prefix.Masked():
		return prefix, fmt.Errorf("%s has bits beyond its length: write %s for the network, or %s for that address",
			prefix, prefix.Masked(), netip.PrefixFrom(prefix.Addr(), prefix.Addr().BitLen()))
	}
	return prefix, nil
}

// With is [Table.Replace] within the limits of the table.
func (t *Table) With(name string, next *donav1.Region, now time.Time) (*Table, error) {
	result, err := t.Replace(name, next, now)
	switch {
	case err != nil:
		return nil, err
	case len(result.byName) > MaxRegions && len(result.byName) > len(t.byName):
		return nil, refusal.New(refusal.Exhausted, "there are %d regions: the limit is %d", len(t.byName), MaxRegions)
	case len(result.boundaries) > MaxBoundaries && len(result.boundaries) > len(t.boundaries):
		return nil, refusal.New(refusal.Exhausted, "there are %d boundaries: the limit is %d", len(t.boundaries), MaxBoundaries)
	}
	return result, nil
}

// Replace returns the table in which a region is replaced by next, or is deleted if that is nil. It
// has no version until it is saved and loaded.
func (t *Table) Replace(name string, next *donav1.Region, now time.Time) (*Table, error) {
	state := new(statev1.Regions)
	if t != nil {
		state = proto.CloneOf(t.state)
	}
	state.ChangedMs = now.UnixMilli()
	boundedMS := t.boundedMS(name)
	if old := t.BoundaryOf(name); old != next.GetBoundary() {
		boundedMS = state.ChangedMs
		if old != "" {
			state.ShrunkMs = state.ChangedMs
		}
	}
	state.Regions = slices.DeleteFunc(state.Regions, func(r *statev1.RegionState) bool { return r.Region.Name == name })
	if next != nil {
		state.Regions = append(state.Regions, &statev1.RegionState{Region: next, BoundedMs: boundedMS})
		slices.SortFunc(state.Regions, func(a, b *statev1.RegionState) int { return cmp.Compare(a.Region.Name, b.Region.Name) })
	}
	return newTable(state)
}

// Save stores a table, which gives the snapshot of every service a new version. excludesEndpoints
// is whether its networks may exclude an endpoint that the stored table allows.
func (t *Table) Save(tx store.Tx, excludesEndpoints bool) error {
	if err := rememberTable(tx, t, excludesEndpoints); err != nil {
		return err
	}
	return store.Save(tx, Key, t.state)
}

// Restore is Save for regions that the store had lost. It is not known when they replaced the stored
// table, so that does not enter the history, and late calls are classified by the restored one.
func (t *Table) Restore(tx store.Tx) error { return store.Save(tx, Key, t.state) }

// Preview returns a transaction in which [Load] returns this table.
func (t *Table) Preview(tx store.ReadTx) store.ReadTx { return preview{tx, t} }

type preview struct {
	store.ReadTx
	table *Table
}
