package discovery

import (
	"context"
	"net/http"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

var (
	podResource   = corev1.SchemeGroupVersion.WithResource("pods")
	nodeResource  = corev1.SchemeGroupVersion.WithResource("nodes")
	sliceResource = discoveryv1.SchemeGroupVersion.WithResource("endpointslices")
)

// Watch keeps the index current until ctx ends. It fails only if config is invalid. Of
// pods and nodes, it requests only the metadata.
func (x *Index) Watch(ctx context.Context, config *rest.Config) error {
	prober, err := metadata.NewForConfig(config)
	if err != nil {
		return err
	}
	config = x.WaitForAPI(config)
	meta, err := metadata.NewForConfig(config)
	if err != nil {
		return err
	}
	discovery, err := NewClient(config, discoveryv1.SchemeGroupVersion, discoveryv1.AddToScheme)
	if err != nil {
		return err
	}
	optedIn := cache.NewFilteredListWatchFromClient(discovery, sliceResource.Resource, metav1.NamespaceAll, func(o *metav1.ListOptions) { *o = WithLabel(*o, ServiceLabel) })
	var running sync.WaitGroup
	var synced []cache.InformerSynced
	for _, options := range []cache.InformerOptions{
		{ListerWatcher: optedIn, ObjectType: new(discoveryv1.EndpointSlice), Handler: handler(x, x.sliceChanged)},
		labelInformer(meta.Resource(podResource), x.variantLabel, handler(x, x.podChanged)),
		labelInformer(meta.Resource(nodeResource), corev1.LabelTopologyRegion, handler(x, x.nodeChanged)),
	} {
		_, informer := cache.NewInformerWithOptions(options)
		synced = append(synced, informer.HasSynced)
		running.Go(func() { informer.RunWithContext(ctx) })
	}
	running.Go(func() { x.probe(ctx, prober) })
	if cache.WaitForCacheSync(ctx.Done(), synced...) {
		x.update(func() { x.synced = true })
	}
	running.Wait()
	return nil
}

// WaitForAPI returns a copy of config whose requests wait while Watch cannot reach the API server.
func (x *Index) WaitForAPI(config *rest.Config) *rest.Config {
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return gate{x, next} })
	return config
}

// NewClient returns a client for one API group. The generated clientset would link all of them.
func NewClient(config *rest.Config, group schema.GroupVersion, register func(*runtime.Scheme) error) (*rest.RESTClient, error) {
	scheme := runtime.NewScheme()
	if err := register(scheme); err != nil {
		return nil, err
	}
	metav1.AddToGroupVersion(scheme, corev1.SchemeGroupVersion) // for errors
	config = rest.CopyConfig(config)
	config.APIPath, config.GroupVersion, config.ContentType = "/apis", &group, runtime.ContentTypeProtobuf
	if group.Group == corev1.GroupName {
		config.APIPath = "/api"
	}
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	return rest.RESTClientFor(config)
}

// WithLabel selects the objects that have a label. It also makes the first list
// paginated and consistent: a stale one would remove the newest pods after a restart.
func WithLabel(o metav1.ListOptions, label string) metav1.ListOptions {
	o.LabelSelector = label
	if o.ResourceVersion == "0" {
		o.ResourceVersion = ""
	}
	return o
}

// labelInformer caches one label of the objects that have it.
func labelInformer(client metadata.ResourceInterface, label string, h cache.ResourceEventHandler) cache.InformerOptions {
	return cache.InformerOptions{
		ObjectType: new(metav1.PartialObjectMetadata), Handler: h,
		ListerWatcher: &cache.ListWatch{
			ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
				return client.List(ctx, WithLabel(o, label))
			},
			WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
				return client.Watch(ctx, WithLabel(o, label))
			},
		},
		Transform: func(object any) (any, error) {
			if m, ok := object.(*metav1.PartialObjectMetadata); ok {
				m.Labels = map[string]string{label: m.Labels[label]}
				m.Annotations, m.ManagedFields, m.OwnerReferences = nil, nil, nil
			}
			return object, nil
		},
	}
}

func handler[T any](x *Index, changed func(from, to *T)) cache.ResourceEventHandler {
	update := func(old, next any) {
		if missed, ok := old.(cache.DeletedFinalStateUnknown); ok {
			old = missed.Obj
		}
		from, _ := old.(*T)
		to, _ := next.(*T)
		if from != nil || to != nil {
			x.update(func() { changed(from, to) })
		}
	}
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    func(next any) { update(nil, next) },
		UpdateFunc: update,
		DeleteFunc: func(old any) { update(old, nil) },
	}
}

// Items lists the objects in an informer's cache.
func Items[T any](informer cache.SharedInformer) (all []*T) {
	for _, item := range informer.GetStore().List() {
		all = append(all, item.(*T))
	}
	return all
}
