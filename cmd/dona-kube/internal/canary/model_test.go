package canary

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A manifest is a version of the application, with the Service that belongs to it.
type manifest struct{ version, label, port int }

func (m manifest) reaches(pods manifest) bool { return m.label == pods.label && m.port == pods.port }

type modelSet struct {
	manifest
	restart   int
	revisions []string
	pods      int
}

func (s *modelSet) name() string { return fmt.Sprintf("v%d-%d", s.version, s.restart) }

// A model is a Deployment, its Service and the parts of Kubernetes that act on them.
type model struct {
	template, service manifest
	restart           int // survives an apply, as the annotation restartedAt does
	replicas, limit   int

	sets      []*modelSet // the newest revision comes first
	revision  int
	records   map[string]string
	templates []string
	status    *donav1.VariantStatus

	released []manifest // what users have had, oldest first, without the versions that were undone
	latest   plan
	event    event // the latest one of this action
}

func (m *model) listed(string, pod) bool { return false }

func (m *model) dial(p pod, port int32) dialResult {
	if p.Status.PodIP == fmt.Sprint(port) {
		return accepted
	}
	return refused
}

func (m *model) isReleased() bool { return m.records[m.sets[0].name()] == recordStable }

// runKubernetes does what the Deployment controller does.
func (m *model) runKubernetes() {
	at := slices.IndexFunc(m.sets, func(s *modelSet) bool { return s.manifest == m.template && s.restart == m.restart })
	if at != 0 {
		next := &modelSet{manifest: m.template, restart: m.restart}
		if at > 0 {
			next = m.sets[at]
			m.sets = slices.Delete(m.sets, at, at+1)
		}
		m.revision++
		next.revisions = append(next.revisions, fmt.Sprint(m.revision))
		m.sets = slices.Insert(m.sets, 0, next)
		m.status = nil
	}
	current, old := m.sets[0], m.sets[1:]
	if m.isReleased() || m.replicas == 0 { // the update completes
		for _, s := range old {
			s.pods = 0
		}
		current.pods = m.replicas
		m.sets = m.sets[:min(len(m.sets), 1+m.limit)]
	} else {
		current.pods = 1
	}
}

func (m *model) workload() workload {
	w := build("")
	w.Spec.Replicas, w.Spec.RevisionHistoryLimit = new(int32(m.replicas)), new(int32(m.limit))
	w.Annotations, w.savedTemplates = map[string]string{revisionKey: fmt.Sprint(m.revision)}, m.templates
	w.exposedBy = []*corev1.Service{{Spec: corev1.ServiceSpec{
		Selector: map[string]string{"app": fmt.Sprint(m.service.label)},
		Ports:    []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromInt32(int32(m.service.port))}},
	}}}
	for _, s := range m.sets {
		r := replicaSet{ReplicaSet: new(appsv1.ReplicaSet), record: m.records[s.name()]}
		r.Name, r.UID, r.Spec.Replicas = s.name(), types.UID(s.name()), new(int32(s.pods))
		r.note = m.records[noteKey(r)]
		r.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: r.Name}
		last := len(s.revisions) - 1
		r.Annotations = map[string]string{revisionKey: s.revisions[last], historyKey: strings.Join(s.revisions[:last], ",")}
		r.Spec.Template.Labels = map[string]string{"app": fmt.Sprint(s.label)}
		r.Spec.Template.Annotations = map[string]string{"kubectl.kubernetes.io/restartedAt": fmt.Sprint(s.restart)}
		r.Spec.Template.Spec = corev1.PodSpec{
			Containers: []corev1.Container{{Image: fmt.Sprint("app:", s.version)}}, ReadinessGates: []corev1.PodReadinessGate{{ConditionType: gate}},
		}
		new(Controller).trim(r.ReplicaSet)
		for i := range s.pods {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(fmt.Sprint(r.Name, "-", i))}, Spec: r.Spec.Template.Spec}
			p.Status.PodIP = fmt.Sprint(s.port) // for dial
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.ContainersReady, Status: corev1.ConditionTrue}}
			if r.record == recordStable {
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: gate, Status: corev1.ConditionTrue})
			}
			r.pods = append(r.pods, pod{p, true})
		}
		w.replicaSets = append(w.replicaSets, r)
	}
	w.cutOff = w.unreachableStable(m)
	return w
}

// settle alternates between Kubernetes and the controller until neither has anything to do.
func (m *model) settle() bool {
	m.event = event{}
	for range 10 {
		m.runKubernetes()
		m.latest = decideWith(m.workload(), m.status, now)
		p := m.latest
		if p.event.reason != "" {
			m.event = p.event
		}
		for _, r := range p.scale {
			m.sets[slices.IndexFunc(m.sets, func(s *modelSet) bool { return s.name() == r.Name })].pods = int(r.to)
		}
		unchanged := maps.Equal(m.records, p.records) && slices.Equal(m.templates, p.templates)
		m.records, m.templates = p.records, p.templates
		if unchanged && len(p.scale) == 0 {
			return true
		}
	}
	return false
}

// act makes a random change, and describes it.
func (m *model) act(random *rand.Rand, applied *[]manifest) string {
	switch random.IntN(10) {
	case 0, 1, 2:
		m.template.version = len(*applied)
		switch random.IntN(6) {
		case 0:
			m.template.label++
		case 1:
			m.template.port++
		}
		*applied = append(*applied, m.template)
		if random.IntN(4) > 0 {
			m.service = m.template
		}
		return fmt.Sprint("apply ", m.template, " with the Service ", m.service)
	case 3:
		m.template = (*applied)[max(0, len(*applied)-1-random.IntN(5))]
		m.service = m.template
		return fmt.Sprint("go back to ", m.template)
	case 4:
		m.restart++
		return "restart"
	case 5:
		m.replicas = 2 * random.IntN(3)
		return fmt.Sprint("scale to ", m.replicas)
	case 6:
		m.limit = []int{0, 1, 2, 10}[random.IntN(4)]
		return fmt.Sprint("limit the history to ", m.limit)
	case 7:
		m.service = m.template
		return fmt.Sprint("apply the Service ", m.service)
	case 8:
		m.status = promoted
		return "promote"
	}
	m.status = failed
	return "roll back"
}

// violation checks the rule against what users have had, and not against the controller's records.
func (m *model) violation(hadReplicas bool) string {
	serving := m.released[len(m.released)-1]
	earlier := slices.Index(m.released, m.template)
	isReturn := earlier >= max(0, len(m.released)-1-maxEarlierTemplates)
	cutOff := m.service.reaches(m.template) && !m.service.reaches(serving)
	stableAt := slices.IndexFunc(m.sets, func(s *modelSet) bool { return s.manifest == serving && m.records[s.name()] == recordStable })
	warned := slices.ContainsFunc(m.latest.notices, func(n notice) bool { return n.reason == "StableAtRisk" })
	if !m.isReleased() {
		switch {
		case isReturn:
			return "a return to a stable version is held"
		case stableAt < 0 || m.sets[stableAt].pods < m.replicas:
			return "an update is held although the stable version does not run"
		case cutOff && m.replicas > 0:
			return "an update is held although the Service does not reach the stable version"
		case warned != (stableAt > m.limit):
			return fmt.Sprintf("the warning about the history limit is %t", warned)
		}
		return ""
	}
	if earlier >= 0 {
		m.released = m.released[:earlier+1]
		return ""
	}
	m.released = append(m.released, m.template)
	unprotected := !hadReplicas || m.replicas == 0
	serviceMoved := !m.service.reaches(serving) && m.service.label == m.template.label
	switch {
	case m.event.reason == "CanaryPromoted", !hadReplicas:
	case !unprotected && !serviceMoved:
		return "a new version replaced a working one without a verdict: " + m.event.message
	case m.event.kind != corev1.EventTypeWarning:
		return "a new version was released without a Warning: " + m.event.message
	}
	return ""
}

func TestHoldsOnlyWhatProtectsUsers(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(150) {
		random, first := rand.New(rand.NewPCG(seed, 0)), manifest{port: 8080}
		m := &model{template: first, service: first, replicas: 2, limit: 10, released: []manifest{first}}
		applied, actions := []manifest{first}, []string{"deploy"}
		for hadReplicas := true; len(actions) <= 40; actions = append(actions, m.act(random, &applied)) {
			problem := "the controller does not settle"
			if m.settle() {
				problem = m.violation(hadReplicas)
			}
			if problem != "" {
				t.Fatalf("seed %d: %s, after:\n%s", seed, problem, strings.Join(actions, "\n"))
			}
			hadReplicas, seen[m.event.message] = m.replicas > 0, true
		}
	}
	messages := strings.Join(slices.Collect(maps.Keys(seen)), "\n")
	for _, want := range []string{"a return to an earlier", "does not select", "do not serve the targetPort", "revisionHistoryLimit", "was promoted"} {
		if !strings.Contains(messages, want) {
			t.Errorf("no run led to an Event with %q", want)
		}
	}
}
