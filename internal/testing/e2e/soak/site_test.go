//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	siteService   = "site"
	siteInstances = 2
	siteInterval  = 60 * time.Millisecond // between the requests of its busiest caller; every fourth is a POST

	shortStep, shortStandby, long = 2 * time.Second, 2 * time.Second, 10 * time.Minute

	// callerWait is how long hosts delay a stop for a caller that disappeared without shutting down.
	callerWait = 2 * time.Minute

	// brokenVersion, followed by a variant, is the subject of the spans in which the test broke it.
	brokenVersion = "broken version "
)

var (
	stranger = instance{"stranger", "other", "v1", "eu"}

	errFaultsActive = errors.New("the faults have not ended")
)

// site is a website under dona run, with picked ports and automatic rollouts, on which an
// operator works during the faults.
type site struct {
	*deployment
	link      *systest.Link // of all instances
	identity  string
	gate      string
	rehearses bool
	bakes     bool

	abandoned atomic.Bool // after a violation, the test no longer knows what should happen
	forgotten atomic.Bool // a fault has erased versions from the store, so the hosts cannot retire them

	// Only the operation uses these.
	versions          int
	current, previous string
	failedRollout     string // the ID of the latest broken release, whose variant may get another

	mu       sync.Mutex
	running  map[string][]*systest.Process // by variant
	required []string                      // all instances of one of these variants must run; oldest first
}

func deploySite(d *deployment) *site {
	s := &site{deployment: d, running: map[string][]*systest.Process{}, gate: "gate: compare"}
	s.link = d.addLink(siteService, d.Link())
	s.identity = d.Enroll(siteService, "svc/"+siteService)
	hasCompareGate := strings.Contains(string(d.MustDona("rollout --help")), "accept")
	runHelp := string(d.MustDona("run --help"))
	s.bakes = d.scenario.bakes() && strings.Contains(runHelp, "--bake")
	if !hasCompareGate || operations[d.scenario.operation].anyGate && !s.bakes {
		s.gate = "gate: " + d.scenario.gate + ", min_requests: 5, max_error: 30"
	}
	s.rehearses = d.scenario.rehearses() && strings.Contains(runHelp, "--rehearse")
	d.MustDona("apply -f " + s.serviceFile(shortStep, shortStandby))
	s.expect(s.newVersion())
	s.startInstances(s.current, siteInstances)
	return s
}

// perform runs a part of an operation, which ends early at its first violation.
func (s *site) perform(part func(*site)) {
	if part == nil || s.abandoned.Load() {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		part(s)
	}()
	<-done
}

// abandon ends the running part of the operation, and skips the later ones.
func (s *site) abandon() {
	s.abandoned.Store(true)
	runtime.Goexit()
}

// require abandons the operation with a violation if err is not nil.
func (s *site) require(guarantee string, err error) {
	if err != nil {
		s.history.violate(guarantee, err.Error())
		s.abandon()
	}
}

func (s *site) until(goal string, checks ...func() error) {
	s.untilWithin(systest.Patience, goal, checks...)
}

func (s *site) untilWithin(limit time.Duration, goal string, checks ...func() error) {
	stillRunning := func() error {
		if s.abandoned.Load() {
			s.abandon()
		}
		return nil
	}
	if !s.awaitWithin(limit, goal, append([]func() error{stillRunning}, checks...)...) {
		s.abandon()
	}
}

// requireRepeatable abandons the operation unless a command has failed for a reason that passes.
func (s *site) requireRepeatable(err error) {
	if err == nil || strings.Contains(err.Error(), "outcome unknown") {
		return
	}
	if !s.disturbed.Load() && !s.history.starvedRecently() {
		s.require(recovery, fmt.Errorf("a command failed without a fault: %w", err))
	}
}

// dona runs an idempotent command until it succeeds.
func (s *site) dona(format string, args ...any) string {
	command := fmt.Sprintf(format, args...)
	var out []byte
	s.until("operator: dona "+command, func() (err error) {
		out, err = s.Dona(command)
		s.requireRepeatable(err)
		return err
	})
	return string(out)
}

func (s *site) visitors() (tasks []func(context.Context)) {
	interval := siteInterval
	for _, caller := range s.scenario.siteCallers() {
		tasks = append(tasks, s.visitor(caller, interval))
		interval = requestInterval
	}
	return tasks
}

func (s *site) visitor(caller string, interval time.Duration) func(context.Context) {
	client := &http.Client{Transport: &http.Transport{IdleConnTimeout: 5 * time.Second}, Timeout: 4 * upstreamTimeout}
	return func(ctx context.Context) {
		var all sync.WaitGroup
		defer all.Wait()
		for n := 0; backoff.Sleep(ctx, interval) == nil; n++ {
			method, content := http.MethodGet, ""
			if n%4 == 0 {
				method, content = http.MethodPost, "order=1"
			}
			all.Go(func() {
				s.record(caller, siteService, func() (int, string, error) {
					return call(context.WithoutCancel(ctx), client, method, "http://"+s.addresses[caller], "site.test", strings.NewReader(content))
				})
			})
		}
	}
}

// awaitStatus waits until dona status alone tells the operator something.
func (s *site) awaitStatus(text string) {
	s.until("dona status reports: "+text, func() error {
		out, err := s.Dona("status " + siteService)
		if err == nil && !strings.Contains(string(out), text) {
			err = fmt.Errorf("it prints %.400s", out)
		}
		return err
	})
}

func (s *site) serviceFile(step, standby time.Duration) string {
	const format = `service: site
ingress: [{host: site.test}]
rollout: {auto: true, %s, steps: [50, 100], step: %s, standby: %s}
`
	checks := s.gate
	if s.rehearses {
		checks += ", rehearse: true, rehearse_paths: [/about]"
	}
	if s.bakes {
		checks += ", bake: 24h"
	}
	return s.Write("site.yaml", fmt.Sprintf(format, checks, step, standby))
}

func (s *site) configure(step, standby time.Duration) {
	s.dona("apply -f %s", s.serviceFile(step, standby))
}

func (s *site) newVersion() string {
	s.versions++
	return s.addVersion(fmt.Sprint("v", s.versions))
}

func (s *site) addVersion(variant string) string {
	defer s.history.lock()()
	s.history.instances = append(s.history.instances, instance{variant, siteService, variant, "eu"})
	return variant
}

func (s *site) lock() (unlock func()) {
	s.mu.Lock()
	return s.mu.Unlock
}

// expect makes a variant the one that should serve, and so must not exit.
func (s *site) expect(variant string) {
	if variant != s.current {
		s.previous, s.current = s.current, variant
	}
	defer s.lock()()
	s.required = []string{variant}
}

// allow lets a variant take the place of the expected one, while the test cannot know which serves.
func (s *site) allow(variant string) {
	defer s.lock()()
	s.required = append(s.required, variant)
}

// hasExited reports whether a process has exited although the test did not stop it.
func hasExited(p *systest.Process) bool {
	exited, _ := p.Exited()
	return exited
}

// instancesOf returns the instances of a variant that still run.
func (s *site) instancesOf(variant string) []*systest.Process {
	defer s.lock()()
	return slices.DeleteFunc(slices.Clone(s.running[variant]), func(p *systest.Process) bool { return p.PID() == 0 })
}

// intactVersion returns the oldest required variant that has lost no instance.
func (s *site) intactVersion() (string, error) {
	defer s.lock()()
	var exits []string
	for _, variant := range s.required {
		i := slices.IndexFunc(s.running[variant], hasExited)
		if i < 0 {
			return variant, nil
		}
		_, how := s.running[variant][i].Exited()
		exits = append(exits, variant+": "+how)
	}
	return "", fmt.Errorf("the version that should serve has exited (%s)", strings.Join(exits, ", "))
}

// watchInstances checks that Dodona never stops the version that should serve.
func (s *site) watchInstances(ctx context.Context) {
	for backoff.Sleep(ctx, probeInterval) == nil {
		if _, err := s.intactVersion(); err != nil {
			s.history.violate(safeStops, err.Error())
			s.abandoned.Store(true)
			return
		}
	}
}

// keepsRunning checks for some time that no instance of a variant exits.
func (s *site) keepsRunning(variant string, d time.Duration) {
	time.Sleep(d)
	unlock := s.lock()
	exited := slices.ContainsFunc(s.running[variant], hasExited)
	unlock()
	if exited {
		s.require(safeStops, fmt.Errorf("an instance of %s, which was required, exited", variant))
	}
}

// startInstances adds n instances to a variant, and forgets those that have exited.
func (s *site) startInstances(variant string, n int) {
	s.history.event("operator: starting %d of %s", n, variant)
	all := s.instancesOf(variant)
	for range n {
		name := fmt.Sprintf("%s-%d", variant, s.history.now().Microseconds())
		all = append(all, s.Start(name, s.link.Env(), s.Program("dona"), "run", siteService, "--identity", s.identity,
			"--variant", variant, "--region", s.localRegion(), "--health", "/local", "--", s.self(), "app", variant, variant, "127.0.0.1:{port}", s.Path()))
	}
	defer s.lock()()
	s.running[variant] = all
}

// stopInstances stops a variant as a shutdown does.
func (s *site) stopInstances(variant string) {
	s.history.event("operator: stopping %s", variant)
	for _, p := range s.instancesOf(variant) {
		p.Stop(systest.Patience)
	}
}

// breakVersion makes a variant fail every request, but not its health checks.
func (s *site) breakVersion(variant string) (repair func()) {
	s.history.event("FAULT %s fails every request", variant)
	end, path := s.history.outage(brokenVersion+variant), s.Write(variant+".broken", "")
	return func() {
		systest.Must(s.t, os.Remove(path))
		end()
	}
}

// awaitRollout waits until the rollout of a variant is in one of these states.
func (s *site) awaitRollout(variant string, states ...donav1.RolloutStatus_State) (r *donav1.RolloutStatus) {
	s.until(fmt.Sprintf("the rollout of %s is in %s", variant, states), func() error {
		status, err := s.anyStatus(siteService)
		r = status.GetRollout()
		itsOwn := r.GetCanaryVariant() == variant && r.GetId() != s.failedRollout
		if err == nil && (!itsOwn || !slices.Contains(states, r.GetState())) {
			err = fmt.Errorf("that of %s is in %s: %s", r.GetCanaryVariant(), r.GetState(), r.GetReason())
		}
		return err
	})
	return r
}

func (s *site) endpoints(variant string) ([]*donav1.Endpoint, error) {
	status, err := s.anyStatus(siteService)
	other := func(e *donav1.Endpoint) bool { return e.Variant != variant || e.LbWeight == 0 }
	return slices.DeleteFunc(status.GetConfig().GetEndpoints(), other), err
}

// awaitEndpoints waits until a variant has n listed endpoints, and returns them.
func (s *site) awaitEndpoints(variant string, n int) (listed []*donav1.Endpoint) {
	s.until(fmt.Sprintf("%s has %d endpoints", variant, n), func() (err error) {
		listed, err = s.endpoints(variant)
		if err == nil && len(listed) != n {
			err = fmt.Errorf("it has %d", len(listed))
		}
		return err
	})
	return listed
}

// awaitServing waits until every caller has been using the current version since a time.
func (s *site) awaitServing(since time.Duration) {
	s.awaitEndpoints(s.current, len(s.instancesOf(s.current)))
	s.until(s.current+" serves", func() error { return s.history.servedSince(since, siteService, s.current) })
}

func (s *site) release() { s.promote(s.newVersion()) }

// promote starts a good version and waits for its promotion. A fault or starvation may roll it
// back, which is safe; then the next version must be promoted.
func (s *site) promote(variant string) {
	start := s.history.now()
	disturbed := s.disturbed.Load()
	s.startInstances(variant, siteInstances)
	s.allow(variant)
	r := s.awaitRollout(variant, donav1.RolloutStatus_STATE_PROMOTED, donav1.RolloutStatus_STATE_ROLLED_BACK)
	if r.GetState() == donav1.RolloutStatus_STATE_PROMOTED {
		s.expect(variant)
		return
	}
	starved := s.history.elapsed(start) < s.history.now()-start-time.Second
	const maxVersions = 8
	if !disturbed && !starved || s.versions >= maxVersions {
		s.require(recovery, fmt.Errorf("the good version %s was rolled back: %s", variant, r.GetReason()))
	}
	s.release()
}

// settle waits until the current version serves, and every other has exited by itself.
func (s *site) settle() {
	limit := systest.Patience
	if s.scenario.killsCaller() {
		limit += callerWait
	}
	s.untilWithin(limit, "only "+s.current+" runs", func() error {
		defer s.lock()()
		for variant, processes := range s.running {
			running := slices.ContainsFunc(processes, func(p *systest.Process) bool { return p.PID() != 0 })
			if running && variant != s.current && !s.forgotten.Load() {
				return errors.New(variant + " is still running")
			}
		}
		return nil
	})
	s.awaitServing(0)
}

// releaseAfterFaults checks that the operation has left the site in order, and that an ordinary
// release then needs no operator.
func (s *site) releaseAfterFaults() {
	if finish := operations[s.scenario.operation].finish; finish != nil {
		finish(s)
	} else {
		s.settle()
	}
	s.release()
	if s.rehearses {
		s.requireRehearsal(s.current)
	}
	s.settle()
}

// cutOff separates the instances from the hosts, so that they serve as a last resort.
func (s *site) cutOff() {
	s.history.event("FAULT the instances of the site are cut off")
	s.impairLink(systest.Impairment{Reset: true})
	s.awaitEndpoints(s.current, 0)
	time.Sleep(4 * time.Second) // callers report every second
}

func (s *site) reconnect() { s.impairLink(systest.Impairment{}) }

func (s *site) impairLink(i systest.Impairment) {
	for _, relay := range s.link.GRPC {
		relay.Impair(i, i)
	}
}

// restoreOldestVersion is the operator's part after a fault has discarded the site's latest data.
func (s *site) restoreOldestVersion() error {
	if s.abandoned.Load() {
		return nil
	}
	s.forgotten.Store(true)
	variant, err := s.intactVersion()
	if err != nil {
		return err
	}
	if _, err := s.Dona("rollout abort site"); err != nil {
		s.history.event("operator: %v", err)
	}
	if _, err := s.Dona("rollout weights site " + variant + "=100"); err != nil {
		return err
	}
	_, err = s.Dona("apply -f site.yaml")
	return err
}
