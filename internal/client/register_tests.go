package client

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/internal/client/hosts"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// testCallTimeout leaves time to renew a lease on another host.
const testCallTimeout = 5 * time.Second

// ReleaseTests calls the service of that name for a registered endpoint. It is safe for concurrent use.
type ReleaseTests struct{ registration *Registration }

// TestsOf returns the calls of an endpoint with HasTests.
func TestsOf(r *Registration) ReleaseTests { return ReleaseTests{r} }

func (t ReleaseTests) lease(id string) *donav1.TestLease {
	r := t.registration
	return &donav1.TestLease{Service: r.endpoint.Service, EndpointId: r.endpoint.ID, InstanceId: r.instance, LeaseId: id}
}

// Claim returns nil if there is nothing to run.
func (t ReleaseTests) Claim(ctx context.Context, leaseID string) (task *donav1.TestTask, err error) {
	err = t.call(ctx, func(ctx context.Context, api donav1.ReleaseTestsClient) error {
		reply, err := api.ClaimTests(ctx, t.lease(leaseID))
		task = reply.GetTask()
		return err
	})
	return task, err
}

// Renew extends a lease.
func (t ReleaseTests) Renew(ctx context.Context, leaseID string) error {
	return t.call(ctx, func(ctx context.Context, api donav1.ReleaseTestsClient) error {
		_, err := api.RenewTests(ctx, t.lease(leaseID))
		return err
	})
}

// Report ends a lease with its results.
func (t ReleaseTests) Report(ctx context.Context, leaseID string, results *donav1.TestResults) error {
	return t.call(ctx, func(ctx context.Context, api donav1.ReleaseTestsClient) error {
		_, err := api.ReportTests(ctx, &donav1.ReportTestsRequest{Lease: t.lease(leaseID), Results: results})
		return err
	})
}

type testCall func(context.Context, donav1.ReleaseTestsClient) error

// call tries another host if one has failed. Every call may be repeated.
func (t ReleaseTests) call(ctx context.Context, do testCall) (err error) {
	c := t.registration.client
	first := c.next(hosts.None).place
	for i := range c.hosts {
		h := c.hosts[(first+i)%len(c.hosts)]
		err = t.callHost(ctx, h, do)
		if !hostFailure(err) || ctx.Err() != nil {
			break
		}
		c.note(h, err)
	}
	return err
}

func (t ReleaseTests) callHost(ctx context.Context, h *host, do testCall) error {
	ctx, cancel := context.WithTimeout(ctx, testCallTimeout)
	defer cancel()
	if _, err := t.registration.client.api(ctx, h); err != nil {
		return err
	}
	return do(ctx, donav1.NewReleaseTestsClient(h.conn))
}
