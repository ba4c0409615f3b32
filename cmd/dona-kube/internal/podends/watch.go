package podends

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

// Watch follows the pods of all namespaces until ctx ends, because a caller needs no label and no
// binding. It fails only if config is invalid.
func (h *History) Watch(ctx context.Context, config *rest.Config) error {
	client, err := discovery.NewClient(config, corev1.SchemeGroupVersion, corev1.AddToScheme)
	if err != nil {
		return err
	}
	changed := func(old, next any) {
		if missed, ok := old.(cache.DeletedFinalStateUnknown); ok {
			old = missed.Obj
		}
		before, _ := old.(*pod)
		after, _ := next.(*pod)
		if before != nil || after != nil {
			h.observe(before, after, time.Now())
		}
	}
	// A stale list would show a running pod as deleted.
	consistent := func(o *metav1.ListOptions) { *o = discovery.WithLabel(*o, "") }
	source := cache.NewFilteredListWatchFromClient(client, "pods", metav1.NamespaceAll, consistent)
	list := source.ListWithContextFunc
	source.ListWithContextFunc = func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		page, err := list(ctx, o)
		if pods, ok := page.(*corev1.PodList); ok && err == nil {
			for i := range pods.Items {
				shrink(&pods.Items[i])
			}
		}
		return page, err
	}
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: source,
		ObjectType:    new(corev1.Pod),
		Transform: func(object any) (any, error) {
			if p, ok := object.(*corev1.Pod); ok {
				return summarize(p), nil
			}
			return object, nil
		},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(next any) { changed(nil, next) },
			UpdateFunc: changed,
			DeleteFunc: func(old any) { changed(old, nil) },
		},
	})
	informer.RunWithContext(ctx)
	return nil
}

// shrink drops the large parts of a pod. The informer keeps all pages of a list until it has the last.
func shrink(p *corev1.Pod) {
	p.ManagedFields, p.Annotations, p.Labels = nil, nil, nil
	p.Spec.Volumes, p.Spec.Affinity, p.Status.Conditions = nil, nil, nil
	for _, containers := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i, c := range containers {
			containers[i] = corev1.Container{Name: c.Name, Command: c.Command, RestartPolicy: c.RestartPolicy}
		}
	}
}
