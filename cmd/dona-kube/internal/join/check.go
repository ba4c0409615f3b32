package join

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/dodona-project/dodona/cmd/internal/joinapi"
)

const (
	checkTimeout   = time.Second
	maxStatusBytes = 16 << 10
	adminPortName  = "metrics"
)

// checker calls pods directly, whatever HTTP_PROXY is.
var checker = &http.Transport{IdleConnTimeout: time.Minute}

// A proxy is a ready pod with the result of its check.
type proxy struct {
	pod *corev1.Pod
	joinapi.Status
}

// checkAll queries the proxies themselves, because a pod stays ready for many seconds after its
// process or its node has failed.
func checkAll(ctx context.Context, pods []*corev1.Pod, service string, probes []string, existing []*discoveryv1.EndpointSlice) []proxy {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return !ready(p) })
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { return cmp.Compare(a.Name, b.Name) })
	proxies := make([]proxy, len(pods))
	var checks sync.WaitGroup
	for i, pod := range pods {
		checks.Go(func() {
			query := url.Values{joinapi.Probe: probes}
			if slices.ContainsFunc(existing, func(s *discoveryv1.EndpointSlice) bool { return s.Annotations[proxyKey] == pod.Name }) {
				query.Set(joinapi.Joined, "")
			}
			status, err := check(ctx, pod, service, query)
			if err != nil {
				status.Problem = "the controller's check failed: " + err.Error()
			}
			proxies[i] = proxy{pod, status}
		})
	}
	checks.Wait()
	return proxies
}

func ready(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && p.Status.PodIP != "" && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

func adminPort(p *corev1.Pod) (int32, error) {
	for _, container := range p.Spec.Containers {
		for _, port := range container.Ports {
			if port.Name == adminPortName {
				return port.ContainerPort, nil
			}
		}
	}
	return 0, errors.New("the pod has no port named " + adminPortName)
}

func check(ctx context.Context, pod *corev1.Pod, service string, query url.Values) (status joinapi.Status, err error) {
	port, err := adminPort(pod)
	if err != nil {
		return status, err
	}
	target := url.URL{Scheme: "http", Host: net.JoinHostPort(pod.Status.PodIP, fmt.Sprint(port)), Path: joinapi.Path + service, RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return status, err
	}
	resp, err := checker.RoundTrip(req)
	if err != nil {
		return status, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return status, fmt.Errorf("status %d; the proxy requires --join for this service", resp.StatusCode)
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxStatusBytes)).Decode(&status); err != nil || status.Problem != "" {
		return status, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(pod.Status.PodIP, fmt.Sprint(status.Port)))
	if err != nil {
		return status, err
	}
	return status, conn.Close()
}
