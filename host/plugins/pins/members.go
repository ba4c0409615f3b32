package pins

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	hostPrefix = "host/"
	// CheckerPrefix and a checker's ID form its member name.
	CheckerPrefix = "checker/"

	// A silent member is not waited for, and later it is no longer listed.
	hostSilence    = 10 * time.Second
	checkerSilence = 3 * syncWait
	memberKept     = 10 * time.Minute
	// Hosts have their own heartbeat, so they rewrite an unchanged report only to keep it.
	reportRefresh = time.Hour
	reportKept    = 24 * time.Hour

	phaseWait  = 2 * time.Minute // for the members to try, switch or reload
	alarmDelay = time.Minute     // for a member to follow a changed pin

	stateOK          = donav1.PluginMember_STATE_OK
	statePending     = donav1.PluginMember_STATE_PENDING
	stateFailed      = donav1.PluginMember_STATE_FAILED
	stateUnconfirmed = donav1.PluginMember_STATE_UNCONFIRMED
)

// runs reports whether a member gets plugins of a kind. A removal may have no kind.
func runs(member, kind string) bool {
	return strings.HasPrefix(member, hostPrefix) || kind == string(plugins.KindProbe) || kind == lock.KindCommand || kind == ""
}

func ago(tx store.ReadTx, d time.Duration) uint64 {
	// Truncated, so that a retried transaction repeats the same scan.
	return uint64(max(tx.Now().Add(-d).Truncate(time.Minute).UnixMilli(), 0))
}

func (s *Service) saveReport(ctx context.Context, member string, report *donav1.PluginReport) error {
	return s.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		entries, err := tx.Scan(reportIndex, 0, store.MaxScore, 0)
		stored := new(donav1.PluginReport)
		if err := cmp.Or(err, corruption.LoadOrEmpty(tx, reportPrefix+member, stored)); err != nil {
			return err
		}
		fresh := false
		for _, e := range entries {
			if e.Score < ago(tx, reportKept) || e.Member == member && report == nil {
				err = cmp.Or(err, tx.Delete(reportPrefix+e.Member), tx.IndexDelete(reportIndex, e.Member))
			}
			fresh = fresh || e.Member == member && member == s.self() && e.Score > ago(tx, reportRefresh)
		}
		if err != nil || report == nil || fresh && proto.Equal(stored, report) {
			return err
		}
		return cmp.Or(store.Save(tx, reportPrefix+member, report), tx.IndexPut(reportIndex, member, uint64(tx.Now().UnixMilli())))
	})
}

type member struct {
	name    string
	silence string // why its report is not evidence; empty if it is
	gone    bool   // its heartbeats have stopped
	report  *donav1.PluginReport
}

// members lists the hosts and checkers that were seen recently, by name.
func (s *Service) members(tx store.ReadTx) ([]member, error) {
	hosts, hostsErr := s.Hosts(tx, memberKept)
	entries, err := tx.Scan(reportIndex, 0, store.MaxScore, 0)
	if err := cmp.Or(hostsErr, err, store.Fetch(tx, entries, func(name string) string { return reportPrefix + name })); err != nil {
		return nil, err
	}
	silent, reported := map[string]time.Duration{s.self(): 0}, map[string]bool{s.self(): true}
	for _, h := range hosts {
		silent[hostPrefix+h.Id] = tx.Now().Sub(time.UnixMilli(h.SeenMs))
	}
	for _, e := range entries {
		reported[e.Member] = true
		if d := tx.Now().Sub(time.UnixMilli(int64(e.Score))); strings.HasPrefix(e.Member, CheckerPrefix) && d < memberKept {
			silent[e.Member] = d
		}
	}
	var all []member
	for _, name := range slices.Sorted(maps.Keys(silent)) {
		m := member{name: name, report: new(donav1.PluginReport)}
		switch d := silent[name]; {
		case d > checkerSilence || d > hostSilence && strings.HasPrefix(name, hostPrefix):
			m.silence, m.gone = "it is not responding", true
		case !reported[name]:
			m.silence = "it does not report its plugins; it may run an older version"
		}
		if err := corruption.LoadOrEmpty(tx, reportPrefix+name, m.report); err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

// A selector picks a state from a member's report, or nil if there is none yet.
type selector func(*donav1.PluginReport) *donav1.PluginMember

func ofTask(id string) selector {
	return func(r *donav1.PluginReport) *donav1.PluginMember { return r.Tasks[id] }
}

// ofPin ignores a state that refers to an earlier revision.
func ofPin(pin *donav1.PluginPin) selector {
	return func(r *donav1.PluginReport) *donav1.PluginMember {
		if state := r.Plugins[pin.Name]; state.GetRevision() == pin.Revision {
			return state
		}
		return nil
	}
}

func states(members []member, kind string, pick selector) (list []*donav1.PluginMember) {
	for _, m := range members {
		state := proto.CloneOf(pick(m.report))
		switch {
		case !runs(m.name, kind):
			continue
		case m.silence != "":
			state = &donav1.PluginMember{State: stateUnconfirmed, Detail: m.silence, Gone: m.gone}
		case state == nil:
			state = &donav1.PluginMember{State: statePending}
		}
		state.Member = m.name
		list = append(list, state)
	}
	return list
}

func anyIn(list []*donav1.PluginMember, state donav1.PluginMember_State) bool {
	return slices.ContainsFunc(list, func(m *donav1.PluginMember) bool { return m.State == state })
}

// await returns the members' states once none but skip is pending. It uses less than half of
// the caller's remaining time, and reports the members that are then pending as unconfirmed.
func (s *Service) await(ctx context.Context, kind string, pick selector, skip string) (list []*donav1.PluginMember, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit := phaseWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)*45/100)
	}
	changed, timeout := s.Store.Watch(ctx, reportPrefix), time.After(limit)
	for {
		err := s.Store.View(ctx, func(tx store.ReadTx) error {
			members, err := s.members(tx)
			list = states(slices.DeleteFunc(members, func(m member) bool { return m.name == skip }), kind, pick)
			return err
		})
		if err != nil || !anyIn(list, statePending) {
			return list, err
		}
		select {
		case <-changed: // also when ctx ends
		case <-time.After(time.Second): // a member may have become silent
		case <-timeout:
			for _, m := range list {
				if m.State == statePending {
					m.State, m.Detail = stateUnconfirmed, fmt.Sprintf("no result within %s", limit.Round(time.Second))
				}
			}
			return list, nil
		}
	}
}

func describe(pin *donav1.PluginPin, members []*donav1.PluginMember) *donav1.ClusterPlugin {
	current, _ := lock.ParseManifest(pin.Current) // nil if absent
	previous, _ := lock.ParseManifest(pin.Previous)
	p := &donav1.ClusterPlugin{Kind: pin.Kind, Name: pin.Name, Version: current.GetVersion(), PreviousVersion: previous.GetVersion(), Members: members}
	if current != nil {
		p.KeyId, p.OlderVersions = lock.KeyID(pin.Current.PublicKey), versionNames(pin.Older...)
	}
	return p
}

// List returns the pins with each member's state, and the plugins that members have kept
// without one. problems has a line for each unreadable pin and each member that differs.
func (s *Service) List(ctx context.Context) (list []*donav1.ClusterPlugin, problems []string, err error) {
	err = s.Store.View(ctx, func(tx store.ReadTx) error {
		pins, unreadable, pinsErr := Load(tx)
		members, err := s.members(tx)
		list, problems = nil, unreadable
		for _, m := range members {
			for _, name := range slices.Sorted(maps.Keys(m.report.Plugins)) {
				if !slices.ContainsFunc(pins, func(p *donav1.PluginPin) bool { return p.Name == name }) {
					pins = append(pins, &donav1.PluginPin{Name: name})
				}
			}
		}
		for _, pin := range pins {
			p := describe(pin, states(members, pin.Kind, ofPin(pin)))
			if pin.Current == nil { // only leftovers matter
				p.Members = slices.DeleteFunc(p.Members, func(m *donav1.PluginMember) bool { return m.State != stateFailed })
			}
			for _, m := range p.Members {
				if m.State != stateOK && (m.State != statePending || tx.Now().Sub(time.UnixMilli(pin.ChangedMs)) > alarmDelay) {
					problems = append(problems, line.Of(fmt.Sprintf("%s does not run the pinned version (%s) of cluster plugin %s: %s",
						m.Member, cmp.Or(p.Version, "none"), p.Name, cmp.Or(m.Detail, "it is still installing")), 1024))
				}
			}
			if len(p.Members) > 0 {
				list = append(list, p)
			}
		}
		return cmp.Or(pinsErr, err)
	})
	return list, problems, err
}

func (s *Service) refreshAlarms(ctx context.Context) {
	if _, problems, err := s.List(ctx); err == nil { // the store has its own alarm
		s.alarms.Store(&problems)
	}
}

// Alarms returns the problems that List last found. It does not block.
func (s *Service) Alarms() []string { return *cmp.Or(s.alarms.Load(), new([]string)) }
