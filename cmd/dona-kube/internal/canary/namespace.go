package canary

import (
	"cmp"
	"context"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

const configMapName = "dodona-stable"

// namespace has the caches of a bound namespace.
type namespace struct {
	name                                                 string
	deployments, replicaSets, pods, services, configMaps cache.SharedInformer
}

func (c *Controller) watchNamespace(ctx context.Context, name string) namespace {
	var all metav1.ListOptions
	owned := metav1.ListOptions{LabelSelector: appsv1.DefaultDeploymentUniqueLabelKey}
	return namespace{
		name:        name,
		deployments: c.watch(ctx, c.apps, name, "deployments", new(appsv1.Deployment), all),
		replicaSets: c.watch(ctx, c.apps, name, "replicasets", new(appsv1.ReplicaSet), owned),
		pods:        c.watch(ctx, c.core, name, "pods", new(corev1.Pod), owned),
		services:    c.watch(ctx, c.core, name, "services", new(corev1.Service), all),
		configMaps:  c.watch(ctx, c.core, name, "configmaps", new(corev1.ConfigMap), metav1.ListOptions{FieldSelector: "metadata.name=" + configMapName}),
	}
}

func (n namespace) synced() bool {
	return n.deployments.HasSynced() && n.replicaSets.HasSynced() && n.pods.HasSynced() && n.services.HasSynced() && n.configMaps.HasSynced()
}

func owner(object metav1.Object) types.UID {
	return ptr.Deref(metav1.GetControllerOfNoCopy(object), metav1.OwnerReference{}).UID
}

// workloads joins the caches of a namespace. users lists the Deployments of each Dodona service.
func (c *Controller) workloads(n namespace, records *corev1.ConfigMap, readyNodes map[string]bool, users map[string][]string) (all []workload) {
	pods, replicaSets := map[types.UID][]pod{}, map[types.UID][]replicaSet{}
	for _, p := range discovery.Items[corev1.Pod](n.pods) {
		pods[owner(p)] = append(pods[owner(p)], pod{p, readyNodes[p.Spec.NodeName]})
	}
	for _, r := range discovery.Items[appsv1.ReplicaSet](n.replicaSets) {
		replicaSets[owner(r)] = append(replicaSets[owner(r)], replicaSet{
			ReplicaSet: r, label: r.Spec.Template.Labels[c.variantLabel], pods: pods[r.UID],
			record: records.Data[r.Name], note: records.Data[noteKey(r)], failedSettings: records.Data[failedSettingsKey(r)],
		})
	}
	services := discovery.Items[corev1.Service](n.services)
	slices.SortFunc(services, func(a, b *corev1.Service) int { return cmp.Compare(a.Name, b.Name) })
	for _, d := range discovery.Items[appsv1.Deployment](n.deployments) {
		w := workload{Deployment: d, replicaSets: replicaSets[d.UID], unrecorded: records.Name == ""}
		managed := slices.ContainsFunc(w.replicaSets, func(r replicaSet) bool { return r.gated() || r.record != "" })
		// Discovery skips the pods of other Deployments, because they have no variant.
		published := managed || d.Spec.Template.Labels[c.variantLabel] != "" && ptr.Deref(d.Spec.Replicas, 1) > 0
		for _, s := range services {
			if !selects(s, d.Spec.Template) {
				continue
			}
			w.leak = cmp.Or(w.leak, leak(s))
			name := s.Labels[discovery.ServiceLabel]
			if !c.bindings.Has(n.name, name) || !published {
				continue
			}
			if w.selectedBy = append(w.selectedBy, s); !slices.Contains(w.services, name) {
				w.services, users[name] = append(w.services, name), append(users[name], w.key())
			}
		}
		if !managed || d.DeletionTimestamp != nil {
			continue
		}
		slices.SortFunc(w.replicaSets, func(a, b replicaSet) int { return b.revision() - a.revision() })
		switch {
		case w.replicaSets[0].label != "":
			w.problem = "its template has the label " + c.variantLabel + "; remove it"
		case len(w.services) == 0:
			w.problem = "no Service selects it with the label " + discovery.ServiceLabel + " and a service that is bound to this namespace"
		case len(w.services) > 1:
			w.problem = "it belongs to several services: " + strings.Join(w.services, ", ")
		default:
			w.service = w.services[0]
			w.exposedBy = slices.DeleteFunc(slices.Clone(services), func(s *corev1.Service) bool { return s.Labels[discovery.ServiceLabel] != w.service })
		}
		w.savedTemplates = strings.Fields(records.Annotations[templatesPrefix+string(d.UID)])
		all = append(all, w)
	}
	return all
}

func (w workload) key() string { return w.Namespace + "/" + w.Name }
