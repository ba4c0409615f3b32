package dona

import (
	"context"

	"github.com/dodona-project/dodona/internal/client"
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

	// MTLS advertises that the endpoint accepts mTLS, so that callers with an identity use it.
	MTLS bool

	// TCP declares a TCP service, such as a database. Only one of its endpoints gets connections, unless
	// an admin has set a strategy for it.
	TCP bool

	// Replica keeps a TCP endpoint from becoming the first primary. An operator can still choose it.
	Replica bool

	// FormerID is an ID that the same TCP server may have had before. If that is the primary, this
	// endpoint becomes it.
	FormerID string

	// ExposedAddress is where other machines can reach the application without mTLS, if anywhere.
	// The status and the auditor's page report it.
	ExposedAddress string

	// HasTests makes a rollout of the variant wait until this endpoint has run the release's own tests,
	// as dona run --test does. The SDK does not run them.
	HasTests bool

	// Worker declares a process without an Address, such as a queue worker, which gets no calls. The
	// SDK does not stop it after a rollback, as dona run --worker does.
	Worker bool
}

// Registration keeps an endpoint registered until it is closed. It sends heartbeats at the
// interval that the host requests, and reconnects automatically.
type Registration client.Registration

func (r *Registration) impl() *client.Registration { return (*client.Registration)(r) }

// Register registers an endpoint until the registration or the client is closed. It fails if e
// is invalid or the client is closed, but does not wait for a host; use [Registration.Wait] for
// that. Canceling ctx later does not affect the registration.
func (c *Client) Register(ctx context.Context, e OwnEndpoint) (*Registration, error) {
	r, err := c.impl().Register(ctx, client.OwnEndpoint(e))
	return (*Registration)(r), err
}

// Wait blocks until a host has accepted the endpoint for the first time. It returns an error if
// a host rejects the endpoint as invalid, the registration is closed or ctx is done.
func (r *Registration) Wait(ctx context.Context) error { return r.impl().Wait(ctx) }

// Problem returns the reason why the endpoint is not registered. It returns nil while the
// endpoint is registered, and until the first attempt has failed.
func (r *Registration) Problem() error { return r.impl().Problem() }

// LeaseID returns the ID of the most recent lease, or "" until a host has accepted the
// endpoint.
func (r *Registration) LeaseID() string { return r.impl().LeaseID() }

// SetLoad sets the load that heartbeats report: utilization from 0 to 1 (0 = unknown) and the
// number of requests in flight.
func (r *Registration) SetLoad(utilization float64, inFlight uint32) {
	r.impl().SetLoad(utilization, inFlight)
}

// SetFailed withdraws the endpoint because the application crashed or is unhealthy,
// or returns it to service. A rollout counts each transition to failed as a crash.
// SetFailed(false) does not undo Drain.
func (r *Registration) SetFailed(failed bool) { r.impl().SetFailed(failed) }

// SetHealth is SetFailed with a cause, such as an exit status, for a rollout's status to show.
// The cause is cut to one line of 256 bytes.
//
// A failure without failed means that the application is still starting. The endpoint then
// receives no requests, not even as a last resort, and no crash is counted.
func (r *Registration) SetHealth(failed bool, failure string) { r.impl().SetHealth(failed, failure) }

// Drain withdraws the endpoint and returns immediately. Clients keep sending requests
// until the change reaches them, so use DrainAndWait before you stop a server.
func (r *Registration) Drain() { r.impl().Drain() }

// DrainAndWait withdraws the endpoint and waits until the clients of every host have
// stopped picking it and finished their calls to it. Then stop the server and call Close.
//
// Only ctx limits the wait for calls in flight, so give it a deadline. An unreachable
// host, or a client that does not confirm the change, is skipped after 5 s. Clients that have
// just lost their connection, and a host that goes away during calls in flight, get up to
// three quarters of the time until the deadline to return.
//
// It returns an error if ctx is done or no host confirmed the withdrawal. The
// registration keeps draining in either case.
func (r *Registration) DrainAndWait(ctx context.Context) error { return r.impl().DrainAndWait(ctx) }

// Close sends any pending state change, deregisters the endpoint and waits until the
// host confirms or ctx is done. It does not count as a crash, and is idempotent.
// If the host has failed and one retry fails too, it returns nil and the lease expires.
// [Registration.Problem] then has the error.
func (r *Registration) Close(ctx context.Context) error { return r.impl().Close(ctx) }
