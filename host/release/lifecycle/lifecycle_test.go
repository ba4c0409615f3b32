package lifecycle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// fleet is a model in which instances obey every decision immediately. Service is what the store
// records, which a failover can take back. alive is what really runs.
type fleet struct {
	Service
	random *rand.Rand
	bakes  bool

	alive      map[string]int // working endpoints, listed or not
	replica    []Variant      // what a failover would restore
	callerUses string         // the variant to which a cut-off caller sends its requests, or ""

	// distort changes the evidence before a decision, to check that the model notices.
	distort func(*Service)
}

func newFleet(seed uint64, distort func(*Service)) *fleet {
	f := &fleet{random: rand.New(rand.NewPCG(seed, 0)), alive: map[string]int{}, distort: distort}
	f.bakes = seed%2 == 1
	f.Replicated = true
	f.Variants = []Variant{{Name: "v0", Stage: Serving}}
	f.start(&f.Variants[0], 2)
	f.replica = slices.Clone(f.Variants)
	return f
}

func (f *fleet) start(v *Variant, endpoints int) {
	v.Eligible += endpoints
	v.Heard += endpoints
	f.alive[v.Name] += endpoints
}

// disturb applies one release, fault or operator action.
func (f *fleet) disturb() {
	v := &f.Variants[f.random.IntN(len(f.Variants))]
	switch f.random.IntN(16) {
	case 0:
		if f.Replicated { // a promotion requires the replicas
			f.bake()
			f.replaceServing(Retiring)
			f.Variants = append(f.Variants, Variant{Name: fmt.Sprint("v", len(f.Variants)), Stage: Serving})
			f.start(&f.Variants[len(f.Variants)-1], 1+f.random.IntN(3))
		}
	case 1: // a rollback does not
		if v.Stage == Retiring || v.Stage == Retired {
			f.replaceServing(Quarantined)
			v.Stage = Serving
			v.ForcedOut = false
			v.Protects = false
		}
	case 2, 3: // an instance starts, as after a reboot
		f.start(v, 1)
	case 4:
		if v.Heard > 0 {
			f.start(v, -1)
		}
	case 5: // its endpoints lose contact with the hosts
		v.Unlisted += v.Eligible
		v.Eligible, v.Heard = 0, 0
	case 6:
		f.reconnect(v)
	case 7:
		v.FailureRate = []float64{0, 0, 0.6, 1}[f.random.IntN(4)]
		v.Failing = v.FailureRate > 0
	case 8:
		f.Unconfirmed = f.random.IntN(3) == 0
	case 9:
		v.ForcedOut = v.Stage != Serving && f.random.IntN(4) == 0
	case 10:
		f.Replicated = !f.Replicated
	case 11:
		f.failOver()
	case 12: // the hosts restart, and keep the leases of v, which has died meanwhile
		f.forgetHeartbeats()
		f.alive[v.Name] = 0
	case 13:
		f.callerUses = f.serving().Name
	case 14:
		f.callerUses = ""
	case 15: // visitors have used the serving variant, or the bake time is up
		f.endBake()
	}
}

// bake makes the serving variant the fallback of its successor, unless an earlier one still is.
func (f *fleet) bake() {
	if f.bakes && !slices.ContainsFunc(f.Variants, func(v Variant) bool { return v.Protects }) {
		f.serving().Protects = true
	}
}

func (f *fleet) endBake() {
	for i := range f.Variants {
		f.Variants[i].Protects = false
	}
}

// reconnect brings a variant's leases up to date: its instances send heartbeats, and dead ones expire.
func (f *fleet) reconnect(v *Variant) {
	v.Eligible, v.Heard, v.Unlisted = f.alive[v.Name], f.alive[v.Name], 0
}

// failOver loses the stages and leases that were written without replicas.
func (f *fleet) failOver() {
	for i, old := range f.replica {
		v := &f.Variants[i]
		v.Stage, v.StandbyLeft, v.ForcedOut = old.Stage, old.StandbyLeft, old.ForcedOut
		v.Eligible, v.Unlisted = old.Eligible, old.Unlisted
		v.Protects = old.Protects
	}
	f.forgetHeartbeats()
	f.Replicated = true
}

func (f *fleet) forgetHeartbeats() {
	for i := range f.Variants {
		f.Variants[i].Heard = 0
	}
}

func (f *fleet) replaceServing(stage Stage) {
	v := f.serving()
	v.Stage, v.StandbyLeft, v.MinCapacityPercent = stage, 3*time.Second, 100
}

func (f *fleet) serving() *Variant {
	return &f.Variants[slices.IndexFunc(f.Variants, func(v Variant) bool { return v.Stage == Serving })]
}

// working is the size of the largest variant that serves without failures. Instances that a
// failover has removed from the store do not count until they have registered again.
func (f *fleet) working() (most int) {
	for _, v := range f.Variants {
		if !v.Failing {
			most = max(most, min(f.alive[v.Name], v.Eligible+v.Unlisted))
		}
	}
	return most
}

func (f *fleet) evidence() Service {
	s := f.Service
	s.Variants = slices.Clone(s.Variants)
	if f.callerUses != "" && f.callerUses != f.serving().Name {
		s.UnconfirmedCallers = 1
	}
	f.distort(&s)
	return s
}

func (f *fleet) tick() (stops int, err error) {
	for i := range f.Variants {
		if f.Replicated {
			f.replica = slices.Clone(f.Variants)
		}
		v := &f.Variants[i]
		evidence := f.evidence()
		subject := *v
		subject.Protects = evidence.Variants[i].Protects
		d := Next(evidence, subject, time.Second)
		due := v.Stage == Retiring && v.StandbyLeft <= time.Second
		if d.Stage != v.Stage && (!due || d.Stage != Retired) {
			return 0, fmt.Errorf("%+v moved to stage %d", *v, d.Stage)
		}
		v.Stage = d.Stage
		if d.Blocker == "" {
			v.StandbyLeft = d.StandbyLeft
		}
		if !d.Stop || v.Eligible+v.Unlisted == 0 {
			continue
		}
		stopped := *v
		if err := f.stop(i); err != nil {
			return 0, fmt.Errorf("stopped %+v beside %+v: %w", stopped, f.Service, err)
		}
		stops++
	}
	return stops, nil
}

// stop ends a variant's instances, and returns the harm that this does.
func (f *fleet) stop(i int) error {
	v := &f.Variants[i]
	before := f.working()
	worked := f.alive[v.Name] > 0 && !v.Failing
	v.Eligible, v.Heard, v.Unlisted = 0, 0, 0
	f.alive[v.Name] = 0
	switch {
	case f.Unconfirmed, v.Stage == Serving:
		return errors.New("it may be required")
	case v.Protects:
		return errors.New("an unproven variant has lost its fallback")
	case f.replica[i].Stage == Serving:
		return errors.New("a failover would give it the traffic")
	case worked && f.callerUses == v.Name:
		return errors.New("a caller still uses it")
	case !v.ForcedOut && f.working() < before:
		return errors.New("working capacity was lost")
	}
	return nil
}

// explore runs seeded histories, and returns the first harm.
func explore(distort func(*Service)) (stops int, err error) {
	for seed := range uint64(4000) {
		f := newFleet(seed, distort)
		for step := range 64 {
			if step < 60 {
				f.disturb()
			} else { // the faults have ended
				f.Unconfirmed, f.Replicated, f.callerUses = false, true, ""
				f.endBake()
				*f.serving() = Variant{Name: "good", Stage: Serving}
				f.start(f.serving(), 100)
			}
			n, err := f.tick()
			if err != nil {
				return 0, fmt.Errorf("seed %d, step %d: %w", seed, step, err)
			}
			stops += n
		}
		for _, v := range f.Variants {
			if v.Stage != Serving && v.Eligible+v.Unlisted > 0 {
				return 0, fmt.Errorf("seed %d: %+v never stopped", seed, v)
			}
		}
	}
	return stops, nil
}

func TestStopsNeverReduceWorkingCapacity(t *testing.T) {
	stops, err := explore(func(*Service) {})
	if err != nil {
		t.Fatal(err)
	}
	if stops < 4000 {
		t.Errorf("the model made only %d stops", stops)
	}
}

func TestEachKindOfEvidenceIsRequired(t *testing.T) {
	for name, distort := range map[string]func(*Service){
		"lost writes":     func(s *Service) { s.Replicated = true },
		"cut-off callers": func(s *Service) { s.UnconfirmedCallers = 0 },
		"bakes": func(s *Service) {
			for i := range s.Variants {
				s.Variants[i].Protects = false
			}
		},
		"stale leases": func(s *Service) {
			for i := range s.Variants {
				s.Variants[i].Heard = s.Variants[i].Eligible
			}
		},
	} {
		if _, err := explore(distort); err == nil {
			t.Errorf("the model finds no harm if %s are ignored", name)
		}
	}
}
