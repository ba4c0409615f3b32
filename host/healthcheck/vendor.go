package healthcheck

import (
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/proxycheck"
)

// This file applies the rules of package proxycheck to the tasks under a cap. A task's round
// is its number of repeats. Rounds are kept in the store, so that all hosts follow them.

// acceptedKept is how long a cap's record remembers that a vendor accepted a repeated check.
const acceptedKept = time.Hour

// vendorKey is a host name under a cap.
type vendorKey struct {
	capOf
	hash string
}

func vendorOf(of capOf, t *statev1.Check) vendorKey {
	host, _, _ := net.SplitHostPort(t.Address) // the plane has validated it
	return vendorKey{of, shortHash(strings.ToLower(host))}
}

// vendorLoad counts the leased tasks of a vendor.
type vendorLoad struct {
	all       int
	byAddress map[string]int
	byRound   map[uint32]int
	draining  bool // a task is waiting for its round, so this claim leases no later one
}

type vendorLoads map[vendorKey]*vendorLoad

func (all vendorLoads) of(key vendorKey) *vendorLoad {
	if all[key] == nil {
		all[key] = &vendorLoad{byAddress: map[string]int{}, byRound: map[uint32]int{}}
	}
	return all[key]
}

func (l *vendorLoad) add(address string, round uint32) {
	l.all++
	l.byAddress[address]++
	l.byRound[round]++
}

// leasedMember lets a claim count the leases of each vendor without reading their tasks.
func leasedMember(p place, t *statev1.Check) string {
	member := p.scope + "/" + p.id + " " + shortHash(t.Address)
	return member + " " + vendorOf(capOf{}, t).hash + " " + strconv.FormatUint(uint64(t.Repeats), 10)
}

// addLeases counts the members of a cap's index. It skips a malformed one, which expires with its lease.
func (all vendorLoads) addLeases(of capOf, leased []store.Entry) {
	for _, e := range leased {
		fields := strings.Fields(e.Member)
		if len(fields) != 4 {
			continue
		}
		if round, err := strconv.ParseUint(fields[3], 10, 32); err == nil {
			all.of(vendorKey{of, fields[2]}).add(fields[1], uint32(round))
		}
	}
}

// vendorAllows reports whether the checks in flight at a task's vendor allow it to start.
func (c *claiming) vendorAllows(o *offer, t *statev1.Check) bool {
	if o.Cap == "" {
		return true
	}
	key := vendorOf(capOf{o.group.plane, o.Cap}, t)
	load := c.loads.of(key)
	limit := c.repeatLimit(key, t)
	otherRound := load.byRound[t.Repeats] < load.all
	roundFull := limit > 0 && load.all >= int(limit)
	if otherRound || roundFull {
		load.draining = true
	}
	if load.draining {
		return false
	}
	if load.byAddress[shortHash(t.Address)] < c.windows.limit(key) {
		return true
	}
	return !o.Adaptive && c.queues.exceed(key, c.now)
}

// repeatLimit returns the limit of a task's next attempt. It is 0 if the vendor has accepted
// no repeated check since the last attempt began: fewer checks did not help, so the next
// result counts.
func (c *claiming) repeatLimit(key vendorKey, t *statev1.Check) uint32 {
	if t.Repeats > 1 && c.caps[key.capOf].GetRepeatAcceptedMs()[key.hash] < t.IssuedMs {
		return 0
	}
	return t.RepeatLimit
}

// joinVendor counts a task that is about to be leased, and records the load that it meets.
func (c *claiming) joinVendor(of capOf, t *statev1.Check) {
	key := vendorOf(of, t)
	load := c.loads.of(key)
	load.add(shortHash(t.Address), t.Repeats)
	t.InFlight = uint32(load.all)
	t.RepeatLimit = c.repeatLimit(key, t)
}

func (r Report) outcome() proxycheck.Outcome {
	return proxycheck.Outcome{Result: r.Result, Class: r.ErrorClass, Status: r.Status, Latency: r.Latency}
}

// vendorReports is the state of one transaction of reports.
type vendorReports struct {
	loads    vendorLoads // before any of the reports; empty unless one is a rejection
	outcomes []vendorOutcome
}

type vendorOutcome struct {
	key     vendorKey
	outcome proxycheck.Outcome
}

// readVendorLoads counts the leases under the caps of the rejected checks.
func readVendorLoads(tx store.ReadTx, reports []Report) (vendorLoads, error) {
	loads := vendorLoads{}
	var read []capOf
	return loads, each(reports, func(r Report) error {
		if r.Subject.Proxy == "" || !r.outcome().Rejected() {
			return nil
		}
		t, err := loadCheck(tx, place{r.Plane, r.Scope, r.ID})
		of := capOf{r.Plane, t.GetCap()}
		if err != nil || !t.GetCapped() || slices.Contains(read, of) {
			return err
		}
		read = append(read, of)
		leased, err := tx.Scan(of.leased(), uint64(tx.Now().UnixMilli())+1, store.MaxScore, 0)
		loads.addLeases(of, leased)
		return err
	})
}

// add records the result of a leased task. It returns the limit at which to repeat the check,
// or 0 if the result counts.
func (v *vendorReports) add(tx store.Tx, t *statev1.Check, r Report) (repeatLimit uint32, err error) {
	if !t.Capped {
		return 0, nil
	}
	key := vendorOf(capOf{t.Plane, t.Cap}, t)
	outcome := r.outcome()
	v.outcomes = append(v.outcomes, vendorOutcome{key, outcome})
	if t.Repeats > 0 && outcome.Accepted() {
		return 0, recordAcceptedRepeat(tx, key)
	}
	if !outcome.Rejected() || rejectionCounts(t) {
		return 0, nil
	}
	inFlight := max(int(t.InFlight), v.loads.of(key).all)
	return uint32(proxycheck.RepeatLimit(inFlight, int(t.RepeatLimit))), nil
}

// rejectionCounts reports whether earlier attempts have ruled out the vendor's limit.
func rejectionCounts(t *statev1.Check) bool {
	if t.Repeats > 0 {
		return t.RepeatLimit == 0
	}
	last := proxycheck.Outcome{Result: t.Seen.GetResult(), Class: t.Seen.GetErrorClass(), Status: t.Seen.GetStatus()}
	return last.Rejected()
}

func recordAcceptedRepeat(tx store.Tx, key vendorKey) error {
	record, err := counted(tx, key.key())
	if err != nil {
		return err
	}
	now := tx.Now().UnixMilli()
	if record.RepeatAcceptedMs == nil {
		record.RepeatAcceptedMs = map[string]int64{}
	}
	maps.DeleteFunc(record.RepeatAcceptedMs, func(_ string, ms int64) bool { return ms < now-acceptedKept.Milliseconds() })
	record.RepeatAcceptedMs[key.hash] = now
	return store.Save(tx, key.key(), record)
}

// repeatDue returns when a rejected check is repeated. Checks that were rejected at about
// the same time become due together and in the order of their rounds, because each round
// has to wait for the checks in flight.
func repeatDue(r Rules, now int64, round uint32) int64 {
	period := milliseconds(r.Suspect / 2)
	return (now/period+1)*period + int64(round)
}

// vendorWindows holds this host's window for each vendor.
type vendorWindows struct {
	mu  sync.Mutex
	all map[vendorKey]proxycheck.Window
}

func (w *vendorWindows) limit(key vendorKey) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.all[key].Limit()
}

func (w *vendorWindows) update(outcomes []vendorOutcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[vendorKey]proxycheck.Window{}
	}
	for _, o := range outcomes {
		w.all[o.key] = w.all[o.key].After(o.outcome)
	}
}

// reset forgets all windows, including those of vendors that are no longer listed.
func (w *vendorWindows) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all = nil
}
