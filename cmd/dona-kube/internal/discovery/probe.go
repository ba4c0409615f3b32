package discovery

import (
	"context"
	"net/http"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/metadata"
)

const (
	probeInterval = 5 * time.Second
	probeTimeout  = 15 * time.Second
)

// probe detects an unreachable API server or a missing permission, which informers only retry.
func (x *Index) probe(ctx context.Context, client metadata.Interface) {
	for {
		err := listOneOfEach(ctx, client)
		x.update(func() { x.apiError = err })
		select {
		case <-ctx.Done():
			return
		case <-time.After(probeInterval):
		}
	}
}

func listOneOfEach(ctx context.Context, client metadata.Interface) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, resource := range []schema.GroupVersionResource{sliceResource, podResource, nodeResource} {
		if _, err := client.Resource(resource).List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
			return err
		}
	}
	return nil
}

// gate holds the informers' requests while the probe fails. Otherwise their backoff would
// grow to a minute, and endpoints would stay stale well after the outage and its alarm.
type gate struct {
	index *Index
	next  http.RoundTripper
}

func (g gate) RoundTrip(req *http.Request) (*http.Response, error) {
	err := wait.PollUntilContextCancel(req.Context(), 250*time.Millisecond, true, func(context.Context) (bool, error) {
		g.index.mu.Lock()
		defer g.index.mu.Unlock()
		return g.index.apiError == nil, nil
	})
	if err != nil {
		return nil, err
	}
	return g.next.RoundTrip(req)
}

// WrappedRoundTripper lets client-go reach the underlying transport.
func (g gate) WrappedRoundTripper() http.RoundTripper { return g.next }
