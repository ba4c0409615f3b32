package canary

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Annotations that stand in for a ReplicaSet's template, in the cache only.
const (
	fingerprintKey = "fingerprint"
	imageKey       = "image"
	portsKey       = "ports"
	probesKey      = "probes"
)

// maxProbePathBytes limits what the proxies get with each check.
const maxProbePathBytes = 256

// watch starts a trimmed cache of a resource, which wakes the controller on each change.
func (c *Controller) watch(ctx context.Context, client *rest.RESTClient, namespace, resource string, object runtime.Object, filter metav1.ListOptions) cache.SharedInformer {
	source := cache.NewFilteredListWatchFromClient(client, resource, namespace, func(o *metav1.ListOptions) {
		*o = discovery.WithLabel(*o, filter.LabelSelector)
		o.FieldSelector = filter.FieldSelector
	})
	list := source.ListWithContextFunc
	source.ListWithContextFunc = func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		page, err := list(ctx, o)
		if err != nil {
			return nil, err
		}
		// The informer would keep all pages in full until it has the last one.
		return page, meta.EachListItem(page, func(item runtime.Object) error { c.trim(item); return nil })
	}
	informer := cache.NewSharedInformer(source, object, 0)
	wake := func(any) { notify(c.changed) }
	// These fail only if the informer is already running.
	_ = informer.SetTransform(func(object any) (any, error) { c.trim(object); return object, nil })
	_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: wake, DeleteFunc: wake, UpdateFunc: func(_, next any) { wake(next) }})
	go informer.RunWithContext(ctx)
	return informer
}

// trim drops what no decision reads. It is idempotent.
func (c *Controller) trim(object any) {
	if m, ok := object.(metav1.Object); ok {
		m.SetManagedFields(nil)
	}
	switch o := object.(type) {
	case *corev1.Pod:
		o.Labels, o.Annotations, o.Spec = nil, nil, corev1.PodSpec{NodeName: o.Spec.NodeName, ReadinessGates: o.Spec.ReadinessGates}
		all := slices.Concat(o.Status.InitContainerStatuses, o.Status.ContainerStatuses)
		o.Status = corev1.PodStatus{Phase: o.Status.Phase, PodIP: o.Status.PodIP, Conditions: o.Status.Conditions}
		for _, s := range all {
			if s.RestartCount > 0 || s.State.Waiting != nil {
				o.Status.ContainerStatuses = append(o.Status.ContainerStatuses, corev1.ContainerStatus{
					RestartCount: s.RestartCount, Ready: s.Ready, State: corev1.ContainerState{Waiting: s.State.Waiting},
				})
			}
		}
	case *corev1.Node:
		o.Labels, o.Annotations, o.Status = nil, nil, corev1.NodeStatus{Conditions: o.Status.Conditions}
	case *appsv1.Deployment:
		maps.DeleteFunc(o.Annotations, func(key, _ string) bool { return key != revisionKey && !strings.HasPrefix(key, annotationPrefix) })
		o.Spec.Template.Spec = corev1.PodSpec{}
	case *appsv1.ReplicaSet:
		if t := &o.Spec.Template; len(t.Spec.Containers) > 0 {
			o.Annotations = map[string]string{
				revisionKey: o.Annotations[revisionKey], historyKey: o.Annotations[historyKey],
				imageKey: images(t), fingerprintKey: fingerprint(t.DeepCopy(), c.variantLabel),
				portsKey: declaredPorts(t), probesKey: probePaths(t),
			}
			t.Annotations, t.Spec = nil, corev1.PodSpec{ReadinessGates: t.Spec.ReadinessGates}
		}
	}
}

func images(t *corev1.PodTemplateSpec) string {
	var all []string
	for _, container := range t.Spec.Containers {
		all = append(all, container.Image)
	}
	quoted := fmt.Sprintf("%+q", strings.Join(all, ", ")) // Kubernetes accepts any text
	return quoted[1:min(len(quoted)-1, limits.SyncTextBytes)]
}

// declaredPorts returns the names and numbers of the TCP ports, separated by spaces.
func declaredPorts(t *corev1.PodTemplateSpec) string {
	var all []string
	for _, container := range slices.Concat(t.Spec.InitContainers, t.Spec.Containers) {
		for _, port := range container.Ports {
			if port.Protocol == corev1.ProtocolTCP {
				all = append(all, port.Name, fmt.Sprint(port.ContainerPort))
			}
		}
	}
	return strings.Join(all, " ")
}

// probePaths returns the paths of the HTTP probes without their queries, separated by spaces.
func probePaths(t *corev1.PodTemplateSpec) string {
	var all []string
	for _, container := range slices.Concat(t.Spec.InitContainers, t.Spec.Containers) {
		for _, probe := range []*corev1.Probe{container.ReadinessProbe, container.LivenessProbe, container.StartupProbe} {
			if probe != nil && probe.HTTPGet != nil && len(probe.HTTPGet.Path) <= maxProbePathBytes {
				path, _, _ := strings.Cut(probe.HTTPGet.Path, "?")
				all = append(all, "/"+strings.TrimPrefix(path, "/"))
			}
		}
	}
	return strings.Join(all, " ")
}

// fingerprint is equal for templates that differ only by a restart or by opting in. It changes t.
func fingerprint(t *corev1.PodTemplateSpec, variantLabel string) string {
	delete(t.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	delete(t.Labels, variantLabel)
	delete(t.Annotations, restartKey)
	t.Spec.ReadinessGates = slices.DeleteFunc(t.Spec.ReadinessGates, isGate)
	encoded, _ := t.Marshal() // it was decoded from this format
	return fmt.Sprintf("%x", sha256.Sum256(encoded))
}
