// Package join adds the pods of dona proxy to an application's Service while a canary runs, so that
// part of the Service's requests can reach the canary. Each proxy gets an EndpointSlice of its own.
// Only the controller replica that follows the rollout creates one, but every replica checks the
// proxies and deletes their slices, without a host.
package join

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

const (
	interval     = 250 * time.Millisecond // between checks of the proxies; requests to a dead one fail until it is removed
	writeTimeout = 5 * time.Second
	startupWait  = 10 * time.Second // for the first targets, before existing slices count as left over
)

// A Target is a canary that is held at its gate.
type Target struct {
	Services []*corev1.Service // those with the Dodona service's label that select its pods
	Probes   []string          // the paths of the pods' HTTP probes
	Running  bool              // this replica knows that the rollout can use requests
}

// Status describes the proxies in a Target's Services.
type Status struct {
	Enabled bool
	Joined  int
	Problem string // why none has joined
	Idle    bool   // they have been in the Service for a while, and have had no request from a user
}

// Options selects what to join.
type Options struct {
	Bindings            discovery.Bindings
	Namespace, Selector string // of the proxy pods
}

// A Controller manages the EndpointSlices of the proxies. A nil Controller joins nothing.
type Controller struct {
	options         Options
	core, discovery *rest.RESTClient
	log             *slog.Logger
	started         time.Time
	proxies, slices cache.SharedInformer

	mu       sync.Mutex
	targets  map[string]map[string]Target // by namespace, once that is known, and by service
	statuses map[string]Status            // by NAMESPACE/SERVICE
}

// New returns a controller, or nil if there are no bindings.
func New(config *rest.Config, options Options, log *slog.Logger) (*Controller, error) {
	config = rest.CopyConfig(config)
	config.QPS = -1 // the removal of a dead proxy must not wait for a rate limit
	core, coreErr := discovery.NewClient(config, corev1.SchemeGroupVersion, corev1.AddToScheme)
	sliceClient, err := discovery.NewClient(config, discoveryv1.SchemeGroupVersion, discoveryv1.AddToScheme)
	if err := cmp.Or(coreErr, err); err != nil || len(options.Bindings) == 0 {
		return nil, err
	}
	labeled := func(client *rest.RESTClient, resource, namespace, selector string) *cache.ListWatch {
		return cache.NewFilteredListWatchFromClient(client, resource, namespace, func(o *metav1.ListOptions) { *o = discovery.WithLabel(*o, selector) })
	}
	return &Controller{
		options: options, core: core, discovery: sliceClient, log: log, started: time.Now(),
		proxies: cache.NewSharedInformer(labeled(core, "pods", options.Namespace, options.Selector), new(corev1.Pod), 0),
		slices:  cache.NewSharedInformer(labeled(sliceClient, "endpointslices", metav1.NamespaceAll, joinedLabel), new(discoveryv1.EndpointSlice), 0),
		targets: map[string]map[string]Target{}, statuses: map[string]Status{},
	}, nil
}

// SetTargets replaces the canaries of a namespace, by service.
func (c *Controller) SetTargets(namespace string, targets map[string]Target) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.targets[namespace] = targets
}

// Status returns the result of a service's latest pass.
func (c *Controller) Status(namespace, service string) Status {
	if c == nil {
		return Status{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	status := c.statuses[namespace+"/"+service]
	status.Enabled = c.options.Bindings.Has(namespace, service)
	return status
}

// Run reconciles until ctx ends. Each service has its own loop, so that no check delays another.
func (c *Controller) Run(ctx context.Context) {
	if c == nil {
		return
	}
	go c.proxies.RunWithContext(ctx)
	go c.slices.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), c.proxies.HasSynced, c.slices.HasSynced) {
		return
	}
	var loops sync.WaitGroup
	for namespace, service := range c.options.Bindings.All() {
		loops.Go(func() {
			for m := (&membership{namespace: namespace, service: service}); ctx.Err() == nil; time.Sleep(interval) {
				c.reconcile(ctx, m)
			}
		})
	}
	loops.Wait()
}

func (c *Controller) reconcile(ctx context.Context, m *membership) {
	c.mu.Lock()
	targets, known := c.targets[m.namespace]
	c.mu.Unlock()
	if !known && time.Since(c.started) < startupWait {
		return
	}
	existing := slices.DeleteFunc(discovery.Items[discoveryv1.EndpointSlice](c.slices), func(s *discoveryv1.EndpointSlice) bool {
		return s.Namespace != m.namespace || s.Labels[joinedLabel] != m.service
	})
	var proxies []proxy
	target := targets[m.service]
	if len(target.Services) > 0 && (target.Running || len(existing) > 0) {
		proxies = checkAll(ctx, discovery.Items[corev1.Pod](c.proxies), m.service, target.Probes, existing)
	}
	add, remove, status := m.decide(target, proxies, existing, time.Now())
	for _, s := range remove {
		err := c.discovery.Delete().Namespace(s.Namespace).Resource("endpointslices").Name(s.Name).Timeout(writeTimeout).Do(ctx).Error()
		if err == nil {
			c.log.Info("a proxy left the Service", "service", m.service, "proxy", s.Annotations[proxyKey], "problem", status.Problem)
		} else if !apierrors.IsNotFound(err) {
			c.log.Error("cannot remove a proxy from the Service", "service", m.service, "error", err)
		}
	}
	for _, s := range add {
		m.writeProblem = ""
		if err := c.create(ctx, s); err == nil {
			c.log.Info("a proxy joined the Service", "service", m.service, "proxy", s.Annotations[proxyKey])
		} else if !apierrors.IsAlreadyExists(err) {
			m.writeProblem = "cannot create an EndpointSlice: " + err.Error()
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.statuses[m.namespace+"/"+m.service] = status
}

// create makes a ConfigMap of the chart the slice's owner. Kubernetes then deletes the slice when
// joining is turned off or Dodona is uninstalled, even if no controller runs.
func (c *Controller) create(ctx context.Context, s *discoveryv1.EndpointSlice) error {
	var owner corev1.ConfigMap
	if err := c.core.Get().Namespace(s.Namespace).Resource("configmaps").Name(ownerPrefix + s.Labels[joinedLabel]).Timeout(writeTimeout).Do(ctx).Into(&owner); err != nil {
		return err
	}
	s.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "ConfigMap", Name: owner.Name, UID: owner.UID}}
	return c.discovery.Post().Namespace(s.Namespace).Resource("endpointslices").Body(s).Timeout(writeTimeout).Do(ctx).Error()
}
