package regions

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Place is where a caller or an endpoint is, and how that is known.
type Place struct {
	Region   string // may be empty
	Boundary string // empty = none
	Source   residency.Source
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

// Caller places a caller. A declared region decides if it is defined, because a load balancer in
// front of the hosts hides the caller's address.
func (t *Table) Caller(region string, ip netip.Addr) Place {
	containing := t.Containing(ip)
	if t.Get(region) != nil {
		return t.declared(region, containing)
	}
	if len(containing) == 1 {
		return Place{Region: containing[0], Boundary: t.BoundaryOf(containing[0]), Source: residency.ByAddress}
	}
	if boundary := t.commonBoundary(containing); boundary != "" {
		return Place{Boundary: boundary, Source: residency.ByAddress}
	}
	if region == "" {
		return Place{Source: residency.Unknown}
	}
	return Place{Region: region, Source: residency.Undefined}
}

// commonBoundary is empty unless all regions are in one boundary.
func (t *Table) commonBoundary(regions []string) (boundary string) {
	for i, region := range regions {
		if i > 0 && t.BoundaryOf(region) != boundary {
			return ""
		}
		boundary = t.BoundaryOf(region)
	}
	return boundary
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
