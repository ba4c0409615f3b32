package regions

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Place is where a caller or an endpoint is, and how that is known.
type Place struct {
	Region   string // may be empty
	Boundary string // empty = none
	Source   residency.Source
	// Unplaced marks a caller whose boundary is not known, while a boundary exists. It may call
	// only the services that are exempt.
	Unplaced bool
}

// UnplacedView names the view of the callers that cannot be placed. No boundary can have this name.
const UnplacedView = "@unplaced"

// View names the view of a snapshot that a caller gets, or is empty if nothing restricts it.
func (p Place) View() string {
	if p.Unplaced {
		return UnplacedView
	}
	return p.Boundary
}

// IP returns the IP address of host:port or of a bare address. It is invalid for a DNS name.
func IP(address string) netip.Addr {
	withPort, err := netip.ParseAddrPort(address)
	ip := withPort.Addr()
	if err != nil {
		ip, _ = netip.ParseAddr(address) // the zero value on an error
	}
	return ip.Unmap().WithZone("")
}

// Containing returns the regions whose networks contain an address, sorted.
func (t *Table) Containing(ip netip.Addr) (regions []string) {
	if t == nil {
		return nil
	}
	for _, n := range t.networks {
		if n.prefix.Contains(ip) {
			regions = append(regions, n.region)
		}
	}
	return slices.Compact(regions)
}

// Endpoint places an endpoint. It gets no traffic if the source is [residency.Conflict].
func (t *Table) Endpoint(region, address string) Place {
	if region == "" {
		return Place{Source: residency.Unknown}
	}
	var containing []string
	if t.HasNetworks() {
		containing = t.Containing(IP(address))
	}
	return t.declared(region, containing)
}

func (t *Table) declared(region string, containing []string) Place {
	place := Place{Region: region, Boundary: t.BoundaryOf(region), Source: residency.Declared}
	switch {
	case len(containing) > 0 && !slices.Contains(containing, region):
		place.Source = residency.Conflict
	case t.Get(region) == nil:
		place.Source = residency.Undefined
	case len(containing) == 1:
		place.Source = residency.Checked
	}
	return place
}

// Caller places a caller. If its declaration and its address leave doubt, it stays inside the one
// boundary that they point into, and is unplaced if they point into several or nowhere.
func (t *Table) Caller(region string, ip netip.Addr) Place {
	containing := t.Containing(ip)
	switch {
	case t.Get(region) != nil:
		return t.declaredCaller(region, containing)
	case len(containing) == 1:
		return Place{Region: containing[0], Boundary: t.BoundaryOf(containing[0]), Source: residency.ByAddress}
	case len(containing) > 1:
		if place := t.confine(Place{Source: residency.ByAddress}, containing); !place.Unplaced {
			return place
		}
	}
	place := Place{Region: region, Source: residency.Undefined, Unplaced: t != nil && len(t.boundaries) > 0}
	if region == "" {
		place.Source = residency.Unknown
	}
	return place
}

func (t *Table) declaredCaller(region string, containing []string) Place {
	place := t.declared(region, containing)
	// A network that several regions share does not contradict the boundary of one of them.
	agrees := place.Boundary != "" && slices.Contains(t.boundariesOf(containing), place.Boundary)
	if place.Source != residency.Conflict || agrees {
		return place
	}
	return t.confine(place, append(containing, region))
}

// confine sets the boundary of a caller that may be in any of some regions.
func (t *Table) confine(place Place, regions []string) Place {
	boundaries := t.boundariesOf(regions)
	place.Boundary, place.Unplaced = "", len(boundaries) > 1
	if len(boundaries) == 1 {
		place.Boundary = boundaries[0]
	}
	return place
}

// boundariesOf returns the distinct boundaries that some regions are in.
func (t *Table) boundariesOf(regions []string) (boundaries []string) {
	for _, region := range regions {
		if boundary := t.BoundaryOf(region); boundary != "" && !slices.Contains(boundaries, boundary) {
			boundaries = append(boundaries, boundary)
		}
	}
	return boundaries
}

// Excludes reports whether an endpoint's address lies only in other regions' networks.
func (t *Table) Excludes(e *donav1.Endpoint) bool {
	return t != nil && t.Endpoint(e.GetRegion(), e.GetAddress()).Source == residency.Conflict
}

// Exclusion returns why an endpoint gets no traffic, or "" if its address and region agree.
func (t *Table) Exclusion(e *donav1.Endpoint) string {
	if !t.Excludes(e) {
		return ""
	}
	return fmt.Sprintf("endpoint %s gets no traffic: it declares region %s, but its address %s is in the networks of %s; correct its region or address, or the networks with dona region set",
		e.Id, e.Region, e.Address, strings.Join(t.Containing(IP(e.Address)), " and "))
}
