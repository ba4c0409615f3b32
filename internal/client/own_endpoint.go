package client

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/name"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// OwnEndpoint has the same fields as dona.OwnEndpoint, which documents them.
type OwnEndpoint struct {
	Service        string
	ID             string
	Address        string
	Variant        string
	Region         string
	Zone           string
	Labels         map[string]string
	Capacity       uint32
	Failed         bool
	Failure        string
	Release        string
	AutoRollout    bool
	Rehearse       bool
	RehearseURL    string
	Explore        string
	BakeSeconds    *uint32
	ExplorePages   uint32
	Inspect        *bool
	UncaughtErrors func() *donav1.ErrorCounts
	MTLS           bool
	TCP            bool
	Replica        bool
	FormerID       string
	ExposedAddress string
	HasTests       bool
	Worker         bool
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
	if err := name.Address(e.Address); err != nil && !e.Worker {
		return fmt.Errorf("address %w", err)
	}
	if e.Worker && e.Address != "" {
		return errors.New("a worker cannot have an address")
	}
	if !e.TCP && (e.Replica || e.FormerID != "") {
		return errors.New("a replica or a former ID requires TCP")
	}
	number, own := strings.CutPrefix(e.Release, e.Service+"/")
	_, err := strconv.ParseUint(number, 10, 64)
	isRelease := own && err == nil && number[0] != '0'
	if e.Release != "" && !isRelease {
		return fmt.Errorf("release must be %s/NUMBER, got %.80q", e.Service, e.Release)
	}
	return nil
}
