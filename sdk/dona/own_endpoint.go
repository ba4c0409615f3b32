package dona

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/name"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// OwnEndpoint describes an endpoint to register. The first four fields are required.
type OwnEndpoint struct {
	Service  string            // 1 to 63 characters from a-z, 0-9 and -
	ID       string            // unique within the service; keep it across restarts
	Address  string            // host:port at which clients reach the endpoint
	Variant  string            // the version that the endpoint runs, such as "v2"
	Region   string            // used for data residency
	Zone     string            // the endpoint's group in load-balancing plans
	Labels   map[string]string // passed to strategy plugins
	Capacity uint32            // maximum concurrent requests; 0 = unknown
	Failed   bool              // initial state; see Registration.SetFailed
	Failure  string            // initial state; see Registration.SetHealth

	// Release is the ID of the release that the endpoint runs, as SERVICE/NUMBER. Deployments
	// use it to tell builds of one variant apart.
	Release string

	// AutoRollout turns on automatic rollouts, unless the service has rollout settings, several
	// serving variants or a routing flag.
	AutoRollout bool

	// Rehearse turns on the rehearse setting of the service's rollout template, unless the template
	// sets it already. RehearseURL is optional: it is the site's public URL, such as
	// https://example.com, which a rehearsal requests even if no proxy has seen a visitor.
	Rehearse    bool
	RehearseURL string

	// Explore is "none", "links" or "browser". With Rehearse, it applies to the service's rollouts
	// unless their settings have a value.
	Explore string

	// BakeSeconds is the bake setting, and applies as Explore does. 0 turns it off, and nil keeps it.
	BakeSeconds *uint32

	// ExplorePages is the explore_pages setting, and applies as Explore does. 0 keeps it.
	ExplorePages uint32

	// Inspect is the service's inspect setting, unless its rollout settings have one. nil keeps it.
	Inspect *bool

	// UncaughtErrors is optional, and is called for each heartbeat. It returns the same message until
	// the counts change, and must not modify one that it has returned.
	UncaughtErrors func() *donav1.ErrorCounts
}

func (e *OwnEndpoint) check() error {
	if err := name.Service(e.Service); err != nil {
		return fmt.Errorf("service %w", err)
	}
	if err := name.ID(e.ID); err != nil {
		return fmt.Errorf("endpoint id %w", err)
	}
	if err := name.Name(e.Variant); err != nil {
		return fmt.Errorf("variant %w", err)
	}
	for what, v := range map[string]string{"region": e.Region, "zone": e.Zone} {
		if v != "" {
			if err := name.Name(v); err != nil {
				return fmt.Errorf("%s %w", what, err)
			}
		}
	}
	if err := name.Address(e.Address); err != nil {
		return fmt.Errorf("address %w", err)
	}
	number, own := strings.CutPrefix(e.Release, e.Service+"/")
	_, err := strconv.ParseUint(number, 10, 64)
	isRelease := own && err == nil && number[0] != '0'
	if e.Release != "" && !isRelease {
		return fmt.Errorf("release must be %s/NUMBER, got %.80q", e.Service, e.Release)
	}
	return nil
}
