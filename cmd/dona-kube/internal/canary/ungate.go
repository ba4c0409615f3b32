package canary

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/client-go/rest"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
)

// Ungate removes the gate from the Deployments in the namespaces, so that they no longer depend
// on the controller. A rolled-back Deployment gets its stable template back.
func Ungate(ctx context.Context, config *rest.Config, namespaces []string, out io.Writer) (failures error) {
	core, coreErr := discovery.NewClient(config, corev1.SchemeGroupVersion, corev1.AddToScheme)
	apps, appsErr := discovery.NewClient(config, appsv1.SchemeGroupVersion, appsv1.AddToScheme)
	if err := errors.Join(coreErr, appsErr); err != nil {
		return err
	}
	for _, namespace := range namespaces {
		var deployments appsv1.DeploymentList
		var replicaSets appsv1.ReplicaSetList
		var records corev1.ConfigMap
		err := core.Get().Namespace(namespace).Resource("configmaps").Name(configMapName).Timeout(writeTimeout).Do(ctx).Into(&records)
		if err := errors.Join(
			utilerrors.FilterOut(err, apierrors.IsNotFound),
			apps.Get().Namespace(namespace).Resource("deployments").Timeout(writeTimeout).Do(ctx).Into(&deployments),
			apps.Get().Namespace(namespace).Resource("replicasets").Timeout(writeTimeout).Do(ctx).Into(&replicaSets),
		); err != nil {
			failures = errors.Join(failures, err)
			continue
		}
		for _, d := range deployments.Items {
			if hasGate(&d.Spec.Template.Spec) {
				failures = errors.Join(failures, ungate(ctx, apps, &d, replicaSets.Items, records.Data, out))
			}
		}
	}
	return failures
}

func ungate(ctx context.Context, apps *rest.RESTClient, d *appsv1.Deployment, replicaSets []appsv1.ReplicaSet, records map[string]string, out io.Writer) error {
	template, result := d.Spec.Template, "removed the gate"
	rejected := slices.ContainsFunc(replicaSets, func(r appsv1.ReplicaSet) bool {
		return owner(&r) == d.UID && r.Annotations[revisionKey] == d.Annotations[revisionKey] && strings.HasPrefix(records[r.Name], recordRejected)
	})
	if rejected || slices.ContainsFunc(d.Status.Conditions, func(c appsv1.DeploymentCondition) bool { return strings.HasPrefix(c.Message, rolledBack) }) {
		newest := 0
		for _, r := range replicaSets {
			stable := records[r.Name] == recordStable || r.Status.ReadyReplicas > 0
			if revision := (replicaSet{ReplicaSet: &r}).revision(); owner(&r) == d.UID && stable && revision > newest {
				newest, template, result = revision, r.Spec.Template, "restored the template of "+r.Name+" and removed the gate"
				delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
			}
		}
	}
	template.Spec.ReadinessGates = slices.DeleteFunc(template.Spec.ReadinessGates, isGate)
	body, err := json.Marshal([]object{
		{"op": "test", "path": "/metadata/generation", "value": d.Generation},
		{"op": "replace", "path": "/spec/template", "value": template},
	})
	if err == nil {
		err = apps.Patch(types.JSONPatchType).Namespace(d.Namespace).Resource("deployments").Name(d.Name).Body(body).Timeout(writeTimeout).Do(ctx).Error()
	}
	if err != nil {
		return fmt.Errorf("cannot update Deployment %s/%s: %w", d.Namespace, d.Name, err)
	}
	if d.Spec.Paused {
		result += "; it is paused, so resume it"
	}
	_, err = fmt.Fprintf(out, "Deployment %s/%s: %s\n", d.Namespace, d.Name, result)
	return err
}
