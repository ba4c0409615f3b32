// Package callerhealth keeps track of what the callers of each service experience, across hosts,
// and explains an outage. The service plane feeds it, and status and alarms read it.
package callerhealth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	flushInterval = 2 * time.Second
	quietInterval = 30 * time.Second // between writes for a service without news
	servicesPerTx = 16
	// hungAfter is the wait after which a call that its caller gave up on may count as failed.
	hungAfter = time.Second
	// currentFor is the age up to which a call describes the present. Older ones were buffered.
	currentFor = time.Minute
)

// Report is what one batch says about one service.
type Report struct {
	Service      string
	ID, Caller   string // the reporter's ID and its own service; either may be empty
	Ignored      bool   // the policy's reporters do not include it
	Calls        []*donav1.CallOutcome
	Abandoned    []*donav1.CallOutcome
	Applied      []*donav1.AppliedConfig
	Unroutable   uint32
	Certificates []*donav1.CertificateProblem
	Delay        time.Duration // for which the reporter will now report only problems
	Arrival      time.Time     // by the clock of the calls' timestamps
}

func (r *Report) current(call *donav1.CallOutcome) bool {
	return call.UnixMs >= r.Arrival.Add(-currentFor).UnixMilli()
}

// Services is what a Tracker reads about services.
type Services struct {
	Exists  func(tx store.ReadTx, service string) (bool, error)
	Serving func(tx store.ReadTx, service string) ([]*statev1.EndpointState, error) // see ServingEndpoints
}

// A Tracker collects this host's reports in memory, and merges them into the store.
type Tracker struct {
	store    store.Store
	hostID   string
	services Services
	downAt   map[string]time.Time // when a service with an alarm last had no endpoint; used only by Run

	certificates certificates

	mu      sync.Mutex
	pending map[string]*news
	delayed map[callerKey]delayedCaller
	outages map[string]*donav1.Outage // of all hosts, as of the last flush; replaced, never changed
}

// news is what has not been written about a service.
type news struct {
	statev1.CallerLog           // its Outage has the requests since the last tick, good or bad
	due               time.Time // zero = at the next tick
}

// NewTracker returns a tracker, which writes nothing until Run.
func NewTracker(st store.Store, hostID string, services Services) *Tracker {
	return &Tracker{store: st, hostID: hostID, services: services, pending: map[string]*news{}, delayed: map[callerKey]delayedCaller{}}
}

// Observe adds a report.
func (t *Tracker) Observe(r Report) {
	if len(r.Certificates) > 0 && !r.Ignored {
		t.certificates.observe(r.Service, r.Certificates)
	}
	now := time.Now().Unix()
	caller := &donav1.CallerStatus{Id: r.ID, Service: r.Caller, HostId: t.hostID, LastReportUnix: now, Ignored: r.Ignored}
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.pending[r.Service]
	if n == nil {
		n = new(news)
		t.pending[r.Service] = n
	}
	for _, applied := range r.Applied {
		if applied.RejectedReason == "" {
			caller.ConfigVersion, n.due = max(caller.ConfigVersion, applied.Version), time.Time{}
		}
	}
	counts := &donav1.Outage{SinceUnix: now, LastUnix: now, Requests: uint64(r.Unroutable), Unroutable: uint64(r.Unroutable)}
	for _, call := range r.Calls {
		caller.ConfigVersion = max(caller.ConfigVersion, call.ConfigVersion)
		if !r.current(call) {
			continue
		}
		if counts.Requests += uint64(max(call.Count, 1)); !call.Success && !r.Ignored {
			counts.Failed += uint64(max(call.Count, 1))
			addError(&n.CallerLog, &donav1.EndpointError{EndpointId: call.EndpointId, Variant: call.Variant, Code: call.Code, Unix: now})
		}
	}
	for _, call := range r.Abandoned {
		if !r.current(call) {
			continue
		}
		if count := uint64(max(call.Count, 1)); call.LatencyUs >= uint64(hungAfter.Microseconds()) && !r.Ignored {
			counts.Requests, counts.Failed = counts.Requests+count, counts.Failed+count
			addError(&n.CallerLog, &donav1.EndpointError{EndpointId: call.EndpointId, Variant: call.Variant, Code: noResponse, Unix: now})
		}
	}
	if r.ID != "" {
		addCaller(&n.CallerLog, caller)
	}
	if !r.Ignored && counts.Requests > 0 {
		n.Outage = sum(n.Outage, counts)
		t.noteDelay(r, counts)
	}
}

// Run returns nil when ctx is done.
func (t *Tracker) Run(ctx context.Context) error {
	tick := time.NewTicker(flushInterval)
	defer tick.Stop()
	review := time.NewTicker(reviewInterval)
	defer review.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			_ = t.flush(ctx) // the store has its own alarm, and callers keep reporting
		case <-review.C:
			t.reviewAlarms(ctx)
		}
	}
}

func (t *Tracker) flush(ctx context.Context) error {
	due := t.takeDue(time.Now())
	for services := range slices.Chunk(slices.Sorted(maps.Keys(due)), servicesPerTx) {
		if err := t.store.Update(ctx, store.Soft, func(tx store.Tx) (err error) {
			for _, service := range services { // continuing after a cache miss lets a remote store batch the reads
				err = cmp.Or(err, t.write(tx, service, due[service]))
			}
			return err
		}); err != nil {
			return err
		}
	}
	var outages map[string]*donav1.Outage
	err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		outages, err = loadOutages(tx)
		return err
	})
	if err == nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.outages = outages
	}
	return err
}

// takeDue includes every service with an outage, which this host's callers may contradict.
func (t *Tracker) takeDue(now time.Time) map[string]*statev1.CallerLog {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addDelayedCalls(now)
	due := map[string]*statev1.CallerLog{}
	for service, n := range t.pending {
		switch {
		case now.Before(n.due) && t.outages[service] == nil && bad(n.Outage) == 0:
			n.Outage = nil
		case len(n.Callers) == 0 && n.Outage == nil:
			delete(t.pending, service)
		default:
			due[service], t.pending[service] = &n.CallerLog, &news{due: now.Add(quietInterval)}
		}
	}
	return due
}

func (t *Tracker) write(tx store.Tx, service string, news *statev1.CallerLog) error {
	exists, existsErr := t.services.Exists(tx, service)
	if errors.Is(existsErr, store.ErrDamaged) {
		return nil
	}
	log, err := load(tx, service)
	if err := cmp.Or(existsErr, err); err != nil || !exists {
		return err
	}
	hadAlarm := log.Outage.GetAlarm()
	merge(log, news)
	usual, err := onlyUsualCancellations(tx, service, log)
	if err != nil {
		return err
	}
	if usual && !hadAlarm {
		log.Outage = nil
	}
	return save(tx, service, log)
}

// lasting returns the outages that deserve an alarm, by service.
func (t *Tracker) lasting() map[string]*donav1.Outage {
	t.mu.Lock()
	outages := maps.Clone(t.outages)
	t.mu.Unlock()
	maps.DeleteFunc(outages, func(_ string, o *donav1.Outage) bool { return !deservesAlarm(o) })
	return outages
}

// Alarms lists the services whose callers get no endpoint, or almost only failures.
func (t *Tracker) Alarms() (alarms []alarm.Alarm) {
	for service, o := range t.lasting() {
		text := fmt.Sprintf("service %s: %s; see dona status %[1]s", service, symptom(o))
		alarms = append(alarms, alarm.Alarm{ID: service, Service: service, Text: text})
	}
	alarm.Sort(alarms)
	return alarms
}

var outageDesc = prometheus.NewDesc("dona_service_outage", "1 while a service's callers get no endpoint, or almost only failures; absent otherwise.", []string{"service"}, nil)

// Describe implements prometheus.Collector.
func (t *Tracker) Describe(ch chan<- *prometheus.Desc) { ch <- outageDesc }

// Collect implements prometheus.Collector.
func (t *Tracker) Collect(ch chan<- prometheus.Metric) {
	for service := range t.lasting() {
		ch <- prometheus.MustNewConstMetric(outageDesc, prometheus.GaugeValue, 1, service)
	}
}
