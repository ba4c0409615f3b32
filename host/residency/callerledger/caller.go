package callerledger

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	callerPrefix = "caller/"

	openIndex      = "caller/open"      // the callers that have not ended, by their start
	absentIndex    = "caller/absent"    // of those, the ones that are disconnected or missing
	expiryIndex    = "caller/ended"     // the others, by the time at which their records expire
	listenerPrefix = "caller/listener/" // an index of each listener's callers, by their start

	// moveTime is how long a caller may take to move to another host before it is missing.
	moveTime = 10 * time.Second
	// stallTime is how long a connected caller may go without an account. A host asks for a delay of
	// at most 15 s.
	stallTime = 30 * time.Second
	// maxWatches limits a record. The rules of a caller that has reached it count as unknown.
	maxWatches = 4096
	// maxInstanceLen keeps an entry of gaps below the limit of a line.
	maxInstanceLen = 128
)

func callerKey(id string) string { return callerPrefix + id }

// Keys lists the records that [Book.Load] and [Entry.Add] read, for prefetching.
func Keys(reporter string) []string {
	id := memberOf(reporter)
	keys := []string{callerKey(id), clientKey(id)}
	if !strings.Contains(reporter, " ") { // see Client.key
		keys = append(keys, session.FenceKey(reporter))
	}
	return keys
}

// A caller is a record of the ledger, with the other records that describe it.
type caller struct {
	*statev1.Caller
	id       string
	fence    *statev1.Fence    // nil = none
	presence *statev1.Presence // nil = none

	storedListener string
	successor      *statev1.Caller // see loadSuccessors
}

// loadCaller returns nil if there is no record, or a corrupt one.
func loadCaller(tx store.ReadTx, id string) (*caller, error) {
	record := new(statev1.Caller)
	version, err := store.Load(tx, callerKey(id), record)
	if err != nil || version == 0 || record.StartedMs == 0 {
		return nil, corruption.Ignore(err)
	}
	return &caller{Caller: record, id: id, storedListener: record.Listener}, nil
}

func (c *caller) loadFence(tx store.ReadTx) error {
	c.fence = nil
	if c.Reporter == "" {
		return nil
	}
	fence := new(statev1.Fence)
	version, err := store.Load(tx, session.FenceKey(c.Reporter), fence)
	if err == nil && version != 0 {
		c.fence = fence
	}
	return corruption.Ignore(err)
}

func (c *caller) origin() Origin { return Origin{Region: c.Region, IP: regions.IP(c.Address)} }

func (c *caller) accounted() bool { return c.Kind == statev1.Caller_KIND_ACCOUNTED }

func (c *caller) connected() bool { return len(c.presence.GetSessions()) > 0 }

func (c *caller) count() uint32 { return max(c.Merged.GetCount(), 1) }

// account returns nil if the caller has sent none.
func (c *caller) account() *statev1.Account { return cmp.Or(c.fence.GetAccount(), c.Account) }

// reportedElsewhere reports whether a host that keeps no ledger took the caller's latest report.
func (c *caller) reportedElsewhere() bool { return c.fence != nil && c.fence.Account == nil }

// sinceMS is the time up to which the caller is accounted for.
func (c *caller) sinceMS() int64 {
	since := max(c.StartedMs, c.RecordedMs, c.account().GetThroughMs())
	if c.accounted() && c.reportedElsewhere() { // that host is a gap itself
		since = max(since, c.fence.LastUsedMs)
	}
	return since
}

// heardMS is the latest time at which the caller is known to have run.
func (c *caller) heardMS() int64 { return max(c.StartedMs, c.HeardMs, c.account().GetThroughMs()) }

// hasRoutes reports whether the caller can have had a snapshot, without which it makes no call.
func (c *caller) hasRoutes() bool {
	account := c.account()
	if c.UnknownRules || account.GetOldestVersion() != 0 || account.GetCalls() != 0 {
		return true
	}
	return slices.ContainsFunc(c.Watches, func(w *statev1.CallerWatch) bool { return w.Version != 0 })
}

// watch returns the entry of a service, which it adds if necessary. It is nil if there is no room.
func (c *caller) watch(service string) *statev1.CallerWatch {
	at, found := slices.BinarySearchFunc(c.Watches, service, func(w *statev1.CallerWatch, service string) int { return cmp.Compare(w.Service, service) })
	if !found && len(c.Watches) >= maxWatches {
		return nil
	}
	if !found {
		c.Watches = slices.Insert(c.Watches, at, &statev1.CallerWatch{Service: service})
	}
	return c.Watches[at]
}

func (c *caller) services() []string {
	services := make([]string, len(c.Watches))
	for i, w := range c.Watches {
		services[i] = w.Service
	}
	return services
}

// setListener includes the address, because cloned machines and containers can send the same ID.
func (c *caller) setListener(listener string) {
	if listener != "" {
		c.Listener = memberOf(c.Address + " " + listener)
	}
}

// reason is why the calls of a connected caller are not accounted for.
func (c *caller) reason() residency.Reason {
	switch {
	case c.accounted():
		return residency.Disconnected
	case c.Kind == statev1.Caller_KIND_XDS:
		return residency.XDS
	case c.fence == nil:
		return residency.NoReports
	}
	return residency.NoAccount
}

// instance names the caller for people, in a form that an audit entry can hold.
func (c *caller) instance() string {
	if c.Merged != nil {
		return ""
	}
	name := strings.Map(func(r rune) rune {
		isAlphanumeric := r < unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r))
		if isAlphanumeric || strings.ContainsRune("-._:/", r) {
			return r
		}
		return '_'
	}, cmp.Or(c.Pod, c.Machine, c.Address))
	return name[max(0, len(name)-maxInstanceLen):] // pods differ at the end
}
