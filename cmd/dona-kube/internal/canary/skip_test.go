package canary

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

func TestSkippedUpdateIsReportedToEveryService(t *testing.T) {
	set := func(hash string) replicaSet {
		r := new(appsv1.ReplicaSet)
		r.Name, r.Labels = hash, map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: hash}
		return replicaSet{ReplicaSet: r}
	}
	w := workload{Deployment: new(appsv1.Deployment), services: []string{"grpc", "http"}, replicaSets: []replicaSet{set("new"), set("old")}}
	expect := func(record string, want ...string) {
		t.Helper()
		var got []string
		for _, notice := range w.skipNotices(plan{records: map[string]string{"new": record}}) {
			got = append(got, notice.Service+"="+notice.Stable.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", record, got, want)
		}
	}
	expect(recordHeld)
	expect(recordStable, "grpc=new", "http=new")
	w.replicaSets[1].Spec.Replicas = new(int32(0))
	expect(recordStable) // without an update, an operator's weights stay
}
