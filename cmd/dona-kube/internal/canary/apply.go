package canary

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

const writeTimeout = 30 * time.Second

type object = map[string]any

// apply makes the writes of a namespace's plans, and returns the first failure. The records
// come first: if another replica changed them meanwhile, the plans are outdated. Any other
// failure to save them must not keep stable pods unready.
func (c *Controller) apply(ctx context.Context, configMap *corev1.ConfigMap, workloads []workload, plans []plan) error {
	failure := c.saveRecords(ctx, configMap, plans)
	if apierrors.IsConflict(failure) {
		return nil
	}
	saved := failure == nil
	note := func(err error) {
		if !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) { // the next pass sees the change
			failure = cmp.Or(failure, err)
		}
	}
	for i, p := range plans {
		for _, pod := range p.open {
			condition := object{"type": gate, "status": corev1.ConditionTrue} // without a time, a repetition changes nothing
			note(patch(ctx, c.core, pod, "pods", "status", object{"status": object{"conditions": []any{condition}}}))
		}
		for _, r := range p.scale {
			note(patch(ctx, c.apps, r, "replicasets", "scale", object{"metadata": unchanged(r), "spec": object{"replicas": r.to}}))
		}
		w := workloads[i]
		if p.condition != nil {
			note(patch(ctx, c.apps, w, "deployments", "status", object{"metadata": unchanged(w), "status": object{"conditions": []any{p.condition}}}))
		}
		if saved && p.event.reason != "" {
			note(c.announce(ctx, w, p.event))
		}
	}
	return failure
}

func (c *Controller) saveRecords(ctx context.Context, configMap *corev1.ConfigMap, plans []plan) error {
	records := map[string]string{}
	for _, p := range plans {
		maps.Copy(records, p.records)
	}
	if maps.Equal(records, configMap.Data) {
		return nil
	} else if configMap.Name == "" {
		return errors.New("the ConfigMap " + configMapName + " is missing; upgrade the chart to create it")
	}
	data := object{}
	for key := range configMap.Data {
		data[key] = nil
	}
	for key, value := range records {
		data[key] = value
	}
	return patch(ctx, c.core, configMap, "configmaps", "", object{"metadata": unchanged(configMap), "data": data})
}

// unchanged is the metadata that makes a patch conditional.
func unchanged(o metav1.Object) object { return object{"resourceVersion": o.GetResourceVersion()} }

func patch(ctx context.Context, client *rest.RESTClient, o metav1.Object, resource, subresource string, change object) error {
	body, err := json.Marshal(change)
	if err != nil {
		return err
	}
	req := client.Patch(types.StrategicMergePatchType).Namespace(o.GetNamespace()).Resource(resource).Name(o.GetName())
	if subresource != "" {
		req = req.SubResource(subresource)
	}
	if err := req.Body(body).Timeout(writeTimeout).Do(ctx).Error(); err != nil {
		return fmt.Errorf("cannot update %s/%s: %w", resource, o.GetName(), err)
	}
	return nil
}

func (c *Controller) announce(ctx context.Context, w workload, e event) error {
	c.log.Info(e.message, "deployment", w.key())
	return c.core.Post().Namespace(w.Namespace).Resource("events").Timeout(writeTimeout).Body(&corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{GenerateName: w.Name + "-"},
		InvolvedObject: corev1.ObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Namespace: w.Namespace, Name: w.Name, UID: w.UID},
		Type:           e.kind, Reason: e.reason, Message: e.message, Source: corev1.EventSource{Component: "dona-kube"},
		FirstTimestamp: metav1.Now(), LastTimestamp: metav1.Now(), Count: 1,
	}).Do(ctx).Error()
}
