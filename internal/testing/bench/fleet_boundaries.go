package main

import (
	"fmt"
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// fleetRegions returns the regions that have endpoints and clients.
func fleetRegions() []string {
	if *fleetBounded {
		return []string{fleetRegion, "us-east", "ap-south"}
	}
	return []string{fleetRegion}
}

// regionOf returns the region of a service's nth endpoint or client.
func regionOf(n int) string {
	regions := fleetRegions()
	return regions[n%len(regions)]
}

func addressIn(region string) string {
	if !*fleetBounded {
		return endpointAddress
	}
	return fmt.Sprintf("127.%d.0.1:9", 1+slices.Index(fleetRegions(), region))
}

// setBoundaries makes each region a boundary with a network. Another host program is the peer
// without them.
func (s *site) setBoundaries() error {
	if !*fleetBounded || s.program != "" {
		return nil
	}
	conn, err := s.dial("admin/bench")
	if err != nil {
		return err
	}
	for i, region := range fleetRegions() {
		req := &donav1.SetRegionRequest{Name: region, Boundary: &region, Networks: []string{fmt.Sprintf("127.%d.0.0/16", 1+i)}}
		if _, err := donav1.NewRegionsClient(conn).SetRegion(s.ctx, req); err != nil {
			return err
		}
	}
	return nil
}
