package presence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/state/cluster"
	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// moveTime is how long a caller may take to move to another host before that is a gap.
	moveTime = 10 * time.Second
	// missingKept is how long a missing caller's late reports can be placed. While no region is
	// defined, it is remembered for missingKeptUnused, in case one is defined meanwhile.
	missingKept       = 24 * time.Hour
	missingKeptUnused = time.Hour
	// reportSweeps is after how many sweeps a client should have sent its first report.
	reportSweeps = 2
	maxProblems  = 200
)

// Alarms describes this host's callers whose address contradicts their region, and the hosts that
// ignore the regions.
func (t *Tracker) Alarms() []string {
	if alarms := t.alarms.Load(); alarms != nil {
		return *alarms
	}
	return nil
}

// survey is what a sweep reads first, so that an idle host writes nothing.
type survey struct {
	table   *regions.Table
	listed  bool                 // this process is in hostsIndex
	stopped map[string]time.Time // the other members that are not running, and when they last were
	older   []string             // the hosts that ignore the regions
	due     bool                 // a missing or ended client needs attention
}

func (t *Tracker) sweep(ctx context.Context) error {
	var s survey
	if err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		s, err = t.survey(tx)
		return err
	}); err != nil {
		return err
	}
	if !s.listed { // another host took this one for stopped, or the store has lost data
		t.rewriteAll()
	}
	for member, lastSeen := range s.stopped {
		if err := t.endSessions(ctx, member, lastSeen); err != nil {
			return err
		}
	}
	for s.due {
		if err := t.update(ctx, func(w *writer) (err error) {
			s.due, err = w.expire()
			return err
		}); err != nil {
			return err
		}
	}
	return t.reviewClients(ctx, s)
}

func (t *Tracker) survey(tx store.ReadTx) (s survey, err error) {
	if s.table, err = regions.Load(tx); err != nil {
		return s, err
	}
	found, err := store.ScanMany(tx, append(dueQueries(s.table, tx.Now(), 1), store.ScanQuery{Index: hostsIndex})...)
	if err != nil {
		return s, err
	}
	s.due = len(found[0])+len(found[1]) > 0
	s.stopped = map[string]time.Time{}
	_, self := t.hosts.Self()
	for _, e := range found[2] {
		host, process, _ := strings.Cut(e.Member, " ")
		if process == self {
			s.listed = true
			continue
		}
		running, lastSeen, err := t.hosts.Running(tx, host, process)
		if err != nil {
			return s, err
		}
		if !running {
			s.stopped[e.Member] = lastSeen
		}
	}
	if s.table.Defined() {
		s.older, err = cluster.WithoutBoundaries(tx)
	}
	return s, err
}

// dueQueries select the missing clients, and then the ended ones, whose time has come.
func dueQueries(table *regions.Table, now time.Time, limit int) []store.ScanQuery {
	wait := missingKeptUnused
	if table.Defined() {
		wait = moveTime
	}
	return []store.ScanQuery{
		{Index: missingIndex, To: uint64(max(now.Add(-wait).UnixMilli(), 0)), Limit: limit},
		{Index: endedIndex, To: uint64(now.UnixMilli()), Limit: limit},
	}
}

func (t *Tracker) rewriteAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.problems = nil
	for name := range t.clients {
		t.markChanged(name)
	}
}

// endSessions makes the clients of a stopped host process missing, unless they have moved.
func (t *Tracker) endSessions(ctx context.Context, host string, lastSeen time.Time) error {
	_, process, _ := strings.Cut(host, " ")
	var connected []store.Entry
	if err := t.store.View(ctx, func(tx store.ReadTx) (err error) {
		connected, err = tx.Scan(connectedIndex, 0, 0, 0)
		return err
	}); err != nil {
		return err
	}
	for batch := range slices.Chunk(connected, clientsPerTx) {
		if err := t.update(ctx, func(w *writer) error { return w.endSessions(batch, process, lastSeen) }); err != nil {
			return err
		}
	}
	return t.update(ctx, func(w *writer) error {
		return cmp.Or(w.tx.Delete(hostPrefix+host), w.tx.IndexDelete(hostsIndex, host))
	})
}

func (w *writer) endSessions(clients []store.Entry, process string, lastSeen time.Time) error {
	if err := store.Fetch(w.tx, clients, clientKey); err != nil {
		return err
	}
	if lastSeen.IsZero() {
		lastSeen = w.tx.Now()
	}
	for _, e := range clients {
		record, err := load(w.tx, e.Member)
		if err != nil {
			return err
		}
		if record == nil {
			err = list(w.tx, e.Member, "", 0)
		} else if others := otherSessions(record, process); len(others) < len(record.Sessions) {
			record.Sessions = others
			err = w.save(e.Member, record, false, lastSeen)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// expire audits the missing clients that have not moved to another host, and deletes old records.
func (w *writer) expire() (more bool, err error) {
	found, err := store.ScanMany(w.tx, dueQueries(w.table, w.tx.Now(), clientsPerTx)...)
	if err != nil {
		return false, err
	}
	due := slices.Concat(found...)
	if err := store.Fetch(w.tx, due, clientKey); err != nil {
		return false, err
	}
	for _, e := range due {
		if err := w.expireClient(e.Member); err != nil {
			return false, err
		}
	}
	return len(due) >= clientsPerTx, nil
}

func (w *writer) expireClient(member string) error {
	record, err := load(w.tx, member)
	if err != nil {
		return err
	}
	if len(record.GetSessions()) > 0 { // it has just returned
		return list(w.tx, member, connectedIndex, 0)
	}
	newlyMissing := record.GetMissingMs() != 0 && !record.Audited
	if !newlyMissing || !w.table.Defined() {
		return list(w.tx, member, "", 0)
	}
	w.gap(residency.Disconnected, record.Service, originOf(record), record.MissingMs)
	record.Audited = true
	if err := list(w.tx, member, endedIndex, w.tx.Now().Add(missingKept).UnixMilli()); err != nil {
		return err
	}
	return store.Save(w.tx, clientKey(member), record)
}

// reviewClients audits this host's clients whose calls are not recorded, and publishes those whose
// region is in doubt.
func (t *Tracker) reviewClients(ctx context.Context, s survey) error {
	unheard, problems, alarms := t.inspect(s.table)
	for _, host := range s.older {
		alarms = append(alarms, fmt.Sprintf("host %s ignores regions, so its callers are not kept inside their boundaries: upgrade or stop it", host))
	}
	t.alarms.Store(&alarms)
	samePublished := proto.Equal(problems, cmp.Or(t.problems, &statev1.PresenceProblems{}))
	if samePublished && len(unheard)+len(s.older) == 0 {
		return nil
	}
	var reporting []string
	err := t.update(ctx, func(w *writer) (err error) {
		if len(s.older) > 0 {
			w.gap(residency.OlderHost, "", Origin{}, w.tx.Now().UnixMilli())
		}
		if reporting, err = w.auditUnheard(unheard); err != nil || samePublished {
			return err
		}
		return store.Save(w.tx, hostPrefix+w.self, problems)
	})
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.problems = problems
	for _, name := range reporting {
		if c := t.clients[name]; c != nil {
			c.reports = true
		}
	}
	return nil
}

// inspect returns the clients that are not known to report, and what is wrong with their places.
// It forgets those that have left.
func (t *Tracker) inspect(table *regions.Table) (unheard map[string]Client, problems *statev1.PresenceProblems, alarms []string) {
	type problem struct{ service, text string }
	found, conflicts := map[problem]bool{}, map[string]bool{}
	unheard = map[string]Client{}
	t.mu.Lock()
	for name, c := range t.clients {
		c.sweeps++
		overdue := c.sweeps >= reportSweeps || c.Kind == XDS
		if len(c.watches) == 0 && overdue && !t.changed[name] {
			delete(t.clients, name)
		}
		if !table.Defined() || c.Kind == Ingress {
			continue
		}
		if overdue && !c.reports {
			unheard[name] = c.Client
		}
		if c.placeVersion != table.Version() {
			c.place, c.placeVersion = c.Place(table), table.Version()
		}
		text := describe(table, c.Client, c.place)
		if text == "" {
			continue
		}
		for service := range c.watches {
			found[problem{service, text}] = true
			if c.place.Source == residency.Conflict {
				conflicts[text] = true
			}
		}
	}
	t.mu.Unlock()
	sorted := slices.SortedFunc(maps.Keys(found), func(a, b problem) int { return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.text, b.text)) })
	problems = new(statev1.PresenceProblems)
	for _, p := range sorted[:min(len(sorted), maxProblems)] {
		problems.Problems = append(problems.Problems, &statev1.PresenceProblem{Service: p.service, Text: p.text})
	}
	return unheard, problems, slices.Sorted(maps.Keys(conflicts))
}

// describe returns what is wrong with a caller's place, or "". Instances that have the same problem
// get the same text.
func describe(table *regions.Table, c Client, place regions.Place) string {
	subject := "a caller"
	if c.Service != "" {
		subject = "caller " + c.Service
	}
	declares := "declares region " + c.Region
	switch {
	case c.Region == "":
		declares = "declares no region"
	case table.Get(c.Region) == nil:
		declares += ", which is not defined"
	}
	result := "so it gets no endpoint once a boundary exists"
	switch {
	case place.Unplaced:
		result = "so it reaches only services with --cross-boundary"
	case place.Boundary != "":
		result = "so it stays inside boundary " + place.Boundary
	case place.Source == residency.Conflict:
		result = "and neither is in a boundary"
	}
	switch place.Source {
	case residency.Unknown:
		return fmt.Sprintf("%s %s, %s: set its region, or add its network with dona region set", subject, declares, result)
	case residency.Undefined:
		return fmt.Sprintf("%s %s, %s: correct the name, or run dona region set %s", subject, declares, result, c.Region)
	case residency.Conflict:
		return fmt.Sprintf("%s %s, but connects from the networks of %s, %s: correct its region, or remove a load balancer's address from those networks",
			subject, declares, strings.Join(table.Containing(c.IP), " and "), result)
	case residency.ByAddress:
		where := strings.Join(table.Containing(c.IP), " or ")
		if place.Region == "" && place.Boundary != "" {
			where = "boundary " + place.Boundary
		}
		return fmt.Sprintf("%s %s; its address places it in %s", subject, declares, where)
	}
	return ""
}

// auditUnheard records the clients that send no reports, and returns the names of the others.
func (w *writer) auditUnheard(clients map[string]Client) (reporting []string, err error) {
	var named, fences []string
	now := w.tx.Now().UnixMilli()
	for name, c := range clients {
		switch {
		case c.Kind == XDS:
			w.gap(residency.XDS, c.Service, c.Origin, now)
		case c.Name == "":
			w.gap(residency.NoReports, c.Service, c.Origin, now)
		default:
			named, fences = append(named, name), append(fences, "fence/"+name) // of host/session
		}
	}
	records, err := w.tx.GetMany(fences...)
	for i, record := range records {
		if c := clients[named[i]]; record.Exists() {
			reporting = append(reporting, c.Name)
		} else {
			w.gap(residency.NoReports, c.Service, c.Origin, now)
		}
	}
	return reporting, err
}
