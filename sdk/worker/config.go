package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/spec/name"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// ProtocolVersion is the version of the worker protocol that this package speaks.
const ProtocolVersion = 1

// DefaultSafetyMargin applies if neither the host nor [Config.SafetyMargin] specifies a margin.
const DefaultSafetyMargin = 10 * time.Second

// Config configures a [Worker]. Target, ClusterID, WorkerID and InstanceID are required.
type Config struct {
	// Target is a comma-separated list of the host:port addresses of one deployment's hosts.
	Target string

	ClusterID  string // must match cluster.id in the pool configuration
	WorkerID   string // the logical node; a second process with it replaces the first
	InstanceID string // unique for each process start
	Zone       string // may be empty
	Build      string // human-readable version; may be empty
	// MaxConnections is the worker's connection limit, as reported to the host; 0 = unknown.
	MaxConnections uint32
	// AcceptSOCKS4 lets the host assign SOCKS4 and SOCKS4A proxies. See upstream.Dialer.Tunnel.
	AcceptSOCKS4 bool
	// AcceptSites promises that the worker enforces Routing.SiteRequests and Routing.DeniedAt.
	// Otherwise the hosts leave them out, and raise an alarm while a routing has such a limit.
	AcceptSites bool
	// MarksRequests promises that exactly one outcome of each request has Outcome.Request.
	// Otherwise the hosts' traffic totals count each success as a request.
	MarksRequests bool
	// Sessions, if set, returns the number of sticky sessions by proxy ID for each runtime
	// report. The hosts move proxies without sessions first.
	Sessions func() map[string]uint32

	// Credentials secure the connections; nil = plaintext, for loopback.
	Credentials credentials.TransportCredentials
	// Dialer opens host connections; nil = TCP.
	Dialer func(ctx context.Context, address string) (net.Conn, error)

	// SafetyMargin limits the time from Stale to Ended; 0 = the host's value. It can only
	// shorten that value, because the host then reassigns the proxies.
	SafetyMargin time.Duration
	// Own lists this worker's own listeners, which every target policy denies.
	Own target.Own

	// OnView, if set, is called with the previous View (nil at first) and the new one. It
	// delays the snapshot's acknowledgement, so it must return quickly.
	OnView func(old, now *View)
	// OnState, if set, is called when the State changes. Calls are not concurrent.
	OnState func(State)

	Log *slog.Logger // nil = no logging

	random func() float64 // in [0, 1), for waits; nil = random
}

// margin is the time between Stale and Ended, by what a host said, nil = nothing.
func (c *Config) margin(said *durationpb.Duration) time.Duration {
	if said.CheckValid() != nil || said.AsDuration() < 0 {
		return cmp.Or(c.SafetyMargin, DefaultSafetyMargin)
	}
	if c.SafetyMargin > 0 {
		return min(c.SafetyMargin, said.AsDuration())
	}
	return said.AsDuration()
}

// fill checks a configuration and sets what it leaves out.
func (c *Config) fill() (addresses []string, err error) {
	var wrong []error
	if addresses, err = hosts.Parse(c.Target); err != nil {
		wrong = append(wrong, fmt.Errorf("target %w", err))
	}
	for _, f := range []struct {
		what, value string
		check       func(string) error
		optional    bool
	}{
		{"cluster id", c.ClusterID, name.Name, false},
		{"worker id", c.WorkerID, name.Name, false},
		{"instance id", c.InstanceID, name.ID, false},
		{"zone", c.Zone, name.Name, true},
	} {
		if f.optional && f.value == "" {
			continue
		}
		if err := f.check(f.value); err != nil {
			wrong = append(wrong, fmt.Errorf("%s %w", f.what, err))
		}
	}
	if c.SafetyMargin < 0 {
		wrong = append(wrong, fmt.Errorf("safety margin must not be negative, got %v", c.SafetyMargin))
	}
	if c.Credentials == nil {
		c.Credentials = insecure.NewCredentials()
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.random == nil {
		c.random = rand.Float64
	}
	return addresses, errors.Join(wrong...)
}
