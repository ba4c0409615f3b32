//go:build linux

package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// rulesRun is a deployment of the rules scenario. Its servers are part of the test, and record
// every call.
type rulesRun struct {
	*deployment
	log         *ruleLog
	callers     map[string]*ruleCaller
	regionFlags string // that apply a change whatever its effect
	guardsRules bool   // the programs have --force and --clear-regions for the other rules
	requests    sync.WaitGroup
	traffic     sync.Mutex // pauses the traffic while it is locked
	auditor     *auditor
	backups     int
}

type ruleCaller struct {
	link     *systest.Link
	identity string
	process  *systest.Process
	starts   int
	started  func() // ends its outage
}

func (c *ruleCaller) relays() []*systest.Relay { return slices.Concat(c.link.GRPC, c.link.Bootstrap) }

func runRules(t *testing.T, programs string, s rulesScenario) {
	r := deployRules(t, programs, s)
	stop := r.background(r.watchScheduler, r.callServices, r.auditor.keepFetching)
	defer func() { // also after a step has failed
		stop()
		r.requests.Wait()
		r.reportRules(s)
	}()
	r.settle()
	r.history.begin()
	r.endPeriod()
	r.runConfirmed(s)
	for _, step := range s.steps {
		r.history.event("STEP  %s", step)
		ruleActions[step.action].run(r, step)
		r.settle()
		r.endPeriod()
	}
	r.auditor.fetchAgain()
}

func deployRules(t *testing.T, programs string, s rulesScenario) *rulesRun {
	d := newDeployment(t, programs, scenario{seed: s.seed, store: s.store, ttl: time.Hour})
	d.history.instances = append(slices.Clone(ruleEndpoints), ruleCanary)
	r := &rulesRun{deployment: d, log: newRuleLog(d.history), callers: map[string]*ruleCaller{}, regionFlags: " --force"}
	r.auditor = &auditor{d: d}
	if strings.Contains(string(d.MustDona("region set --help")), "--release-callers") {
		r.regionFlags += " --release-callers"
	}
	r.guardsRules = strings.Contains(string(d.MustDona("share set --help")), "--force")
	for _, name := range ruleRegions {
		r.dona(regionCommand(name, initialRules().regions[name]))
	}
	for _, e := range ruleEndpoints {
		r.startServer(e)
	}
	systest.Eventually(t, func() error { return r.listed(ruleEndpoints) })
	r.startServer(ruleCanary) // second, so that it is held
	systest.Eventually(t, r.ruleEndpointsListed)
	r.startRollout()
	r.rollBack()
	r.setIngress()
	r.dona("ingress set pay " + narrowRoute)
	for _, name := range ruleCallers {
		d.addresses[name] = d.Address()
		r.callers[name] = &ruleCaller{link: d.Link(), identity: d.Enroll(name, "svc/"+name), started: d.history.outage(name)}
	}
	for _, name := range ruleCallers {
		r.startCaller(name)
	}
	return r
}

// startServer starts and registers an endpoint in its region's network.
func (r *rulesRun) startServer(e instance) {
	listener, err := net.Listen("tcp", networks[e.region]+".0.1:0")
	systest.Must(r.t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path != "/health" {
			query := request.URL.Query()
			sent, _ := time.ParseDuration(query.Get("sent"))
			r.log.received(delivery{query.Get("caller"), e, request.URL.Path != "/", query.Has(featureFlag)}, sent)
		}
		_, _ = io.WriteString(w, e.name)
	})}}
	server.Start()
	r.t.Cleanup(server.Close)
	r.start(e.name, r.Link().Env(), r.Program("dona"), "register", e.service, "--identity", r.Enroll(e.name, "svc/"+e.service),
		"--id", e.name, "--variant", e.variant, "--region", e.region, "--address", listener.Addr().String(), "--health", server.URL+"/health")
}

func (r *rulesRun) ruleEndpointsListed() error { return r.listed(r.history.instances) }

func (r *rulesRun) listed(endpoints []instance) error {
	for _, want := range endpoints {
		status, err := r.anyStatus(want.service)
		listed := func(e *donav1.Endpoint) bool { return e.GetId() == want.name && e.GetLbWeight() > 0 }
		if !slices.ContainsFunc(status.GetConfig().GetEndpoints(), listed) {
			return errors.Join(errors.New(want.name+" is not listed"), err)
		}
	}
	return nil
}

func (r *rulesRun) setIngress() {
	for _, service := range ruleServices {
		r.dona("ingress set " + service + " " + service + ".test")
	}
}

// until ends the run unless the checks pass in time.
func (d *deployment) until(goal string, checks ...func() error) {
	if !d.await(goal, checks...) {
		d.t.FailNow()
	}
}

var nothingToDelete = regexp.MustCompile(`region \S+ not found|no sharing rule to delete`)

// guarded matches the commands that would otherwise refuse to cut off a connected caller.
var guarded = regexp.MustCompile(`^(share|policy|ingress) `)

// dona runs a command until it is acknowledged. It is repeated only while the store is being
// recovered, or if its outcome is unknown.
func (r *rulesRun) dona(command string) {
	switch {
	case strings.HasPrefix(command, "region "):
		command += r.regionFlags
	case !r.guardsRules:
		command = strings.TrimSuffix(command, " --clear-regions")
	case guarded.MatchString(command):
		command += " --force"
	}
	mayHaveApplied := false
	r.until("operator: dona "+command, func() error {
		_, err := r.Dona("--timeout 30s " + command)
		switch {
		case err == nil, mayHaveApplied && nothingToDelete.MatchString(err.Error()):
			return nil
		case strings.Contains(err.Error(), "outcome unknown"):
			mayHaveApplied = true
		case !r.history.isDown(storeData) && !r.history.starvedRecently():
			r.history.violate(recovery, "dona "+command+" failed without a fault: "+err.Error())
			r.t.FailNow()
		}
		return err
	})
}

func (r *rulesRun) cacheDir(caller string) string { return r.Path(caller + ".cache") }

// startCaller starts a caller in its current place, and calls it as soon as it listens.
func (r *rulesRun) startCaller(name string) {
	c, p, address := r.callers[name], r.log.current().places[name], r.addresses[name]
	for _, relay := range c.relays() {
		relay.DialFrom(netip.MustParseAddr(networks[p.network] + ".0.2"))
	}
	program, env := r.Program("dona"), c.link.Env()
	args := []string{"proxy", "--identity", c.identity, "--listen", address, "--region", p.declared}
	switch name {
	case "shop":
		args = append(args, "--cache-dir", r.cacheDir(name))
	case "edge": // has the default cache
		env = append(env, "CACHE_DIRECTORY="+r.cacheDir(name))
	default:
		program, args = r.self(), []string{"sdk", address, c.identity, r.cacheDir(name), r.Path(sdkClock), p.declared}
	}
	r.history.event("starting %s with %s", name, p)
	c.starts++
	c.started()
	c.process = r.Start(fmt.Sprint(name, "-", c.starts), env, program, args...)
	systest.Eventually(r.t, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	r.callEachService(name)
}

func (r *rulesRun) stopCaller(s step) {
	c := r.callers[s.caller]
	c.started = r.history.outage(s.caller)
	r.stop(s, c.process)
}

func (r *rulesRun) callServices(ctx context.Context) {
	for backoff.Sleep(ctx, requestInterval) == nil {
		r.traffic.Lock()
		for _, caller := range ruleCallers {
			r.callEachService(caller)
		}
		r.traffic.Unlock()
	}
}

func (r *rulesRun) callEachService(caller string) {
	for _, target := range targetsOf(caller) {
		host, path := target, ""
		if target == narrowTarget {
			host, path, _ = strings.Cut(narrowRoute, ".test/")
		}
		r.requests.Go(func() {
			r.record(caller, target, func() (int, string, error) {
				return fetch(r.addresses[caller], host, fmt.Sprintf("/%s?caller=%s&sent=%dns", path, caller, r.history.now()), 4*upstreamTimeout)
			})
		})
	}
}

// awaitPropagation waits until a connected caller may no longer follow any earlier rules.
func (r *rulesRun) awaitPropagation() {
	time.Sleep(propagationTime)
	for !r.log.propagated() {
		time.Sleep(requestInterval)
	}
	time.Sleep(requestInterval)
}

// settle waits until every caller must follow the current rules and is served where it is entitled,
// and then lets the traffic test them.
func (r *rulesRun) settle() {
	since := r.history.now()
	for !r.log.knownToAll(since) {
		time.Sleep(requestInterval)
	}
	served := func() error { return r.log.entitledServed(since) }
	if !r.awaitWithin(reconnectDeadline, "every caller is served where it is entitled", served) {
		r.t.FailNow()
	}
	time.Sleep(time.Second)
}

func (r *rulesRun) reportRules(s rulesScenario) {
	v, tally := r.log.judge()
	fmt.Printf("rules of seed %d: the servers received %d calls, %d of them by earlier rules, %d on the canary and %d with the feature; "+
		"%d requests had to be denied, and %d to be served\n",
		s.seed, tally.calls, tally.late, tally.canary, tally.feature, tally.forbidden, tally.entitled)
	v.violations = append(v.violations, r.auditor.judge(r.log.servedCalls())...)
	if len(v.violations) > 0 {
		r.Write("calls.txt", r.log.callLog())
	}
	r.reportViolations(s, v, "rules")
}
