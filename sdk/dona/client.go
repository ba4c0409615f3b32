package dona

import (
	"context"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hosts"
)

// Client is a connection to the hosts of one deployment. Create it with [Dial], share it within
// the process, and close it when you are done.
type Client client.Client

func (c *Client) impl() *client.Client { return (*client.Client)(c) }

// MaxHosts is the maximum number of addresses in a target: 16.
const MaxHosts = hosts.Most

// Dial returns a client for target, a comma-separated list of the host:port addresses of hosts
// that share a store. It fails on an invalid target or option, but does not wait for a
// connection; use [Service.Ready] for that. Canceling ctx later does not affect the client.
// Clients in one process share their connections, unless they have credentials or a dialer.
func Dial(ctx context.Context, target string, opts ...Option) (*Client, error) {
	o := client.DefaultOptions()
	for _, opt := range opts {
		opt((*options)(o))
	}
	c, err := client.Dial(ctx, target, o)
	return (*Client)(c), err
}

// ParseTarget validates a target for [Dial] and returns its distinct addresses in order. The
// error message has no subject, so prefix it with the name of your flag or setting.
func ParseTarget(target string) ([]string, error) { return hosts.Parse(target) }

// Service returns the named service and watches it until the client is closed. Repeated calls
// return the same value. If the name is invalid, the service's methods return the error.
func (c *Client) Service(serviceName string) *Service {
	return (*Service)(c.impl().Service(serviceName))
}

// Stats holds counters since the client was created.
type Stats struct {
	Reported        uint64 // report items, such as outcomes and exposures, that a host acknowledged
	Dropped         uint64 // report items lost because a queue was full or a host rejected them
	AttributeErrors uint64 // attributes whose type did not suit a targeting rule
}

// Stats returns the current counters.
func (c *Client) Stats() Stats { return Stats(c.impl().Stats()) }

// Close deregisters the client's endpoints, flushes pending reports and disconnects. It returns
// within 2 s, with an error if something could not be delivered. Further calls do nothing.
//
// Services keep routing by their last snapshot, unless there are residency boundaries. Then picks fail
// with [ErrClosed], and calls that are still in flight after 0.5 s are aborted.
func (c *Client) Close() error { return c.impl().Close() }
