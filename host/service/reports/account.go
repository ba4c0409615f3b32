package reports

import (
	"cmp"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxMachineLen is the limit of CallAccount.machine, in bytes.
const maxMachineLen = 128

func checkAccount(a *donav1.CallAccount) error {
	if n := len(a.GetExemptServices()); n > callerledger.MaxExemptServices {
		return refusal.Field("account.exempt_services", "has %d items: the limit is %d", n, callerledger.MaxExemptServices)
	}
	for _, service := range a.GetExemptServices() {
		if err := refusal.Check("account.exempt_services", limits.Service(service)); err != nil {
			return err
		}
	}
	if a.GetListenerId() == "" {
		return nil
	}
	return refusal.Check("account.listener_id", limits.ID(a.ListenerId))
}

// accountOf returns a batch's account, and the number of its calls. An account needs a fence, so it is
// nil if the batch has no sequence number.
func accountOf(b *donav1.StatsBatch) (account *donav1.CallAccount, calls uint64) {
	if b.Account == nil || b.Sequence == 0 {
		return nil, 0
	}
	for _, items := range [][]*donav1.CallOutcome{b.Calls, b.Abandoned} {
		for _, c := range items {
			calls += uint64(max(c.GetCount(), 1))
		}
	}
	account = b.Account
	machine, pod := printable(account.Machine, maxMachineLen), printable(account.Pod, callerledger.MaxPodLen)
	if machine != account.Machine || pod != account.Pod {
		account = proto.CloneOf(account)
		account.Machine, account.Pod = machine, pod
	}
	return account, calls
}

// printable shortens a name for people. An odd name must not cost a caller its reports.
func printable(name string, limit int) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '_'
		}
		return r
	}, strings.ToValidUTF8(name[:min(len(name), limit)], ""))
}

// loadAccount returns nil if the report has no account.
func (t *reportTx) loadAccount(r *report) (entry *callerledger.Entry, err error) {
	if r.account == nil {
		return nil, nil
	}
	if t.book == nil {
		if t.book, err = callerledger.OpenBook(t.tx); err != nil {
			return nil, err
		}
	}
	if entry, err = t.book.Load(r.by.Name(r.id)); err != nil {
		return nil, err
	}
	if origin, found := entry.Origin(); found && r.account.Relayed { // its successor may be elsewhere
		r.origin = &origin
	}
	r.dropped = r.statedDrops
	if entry.Compares() { // the ledger finds the dropped calls, and their time
		r.dropped = 0
	}
	return entry, nil
}

// addAccount passes the account of a report that the fence has admitted to the ledger.
func (t *reportTx) addAccount(r *report, entry *callerledger.Entry) error {
	added := callerledger.Report{
		Account: r.account, OffsetMS: t.tx.Now().UnixMilli() - t.o.Wall().UnixMilli(), Listener: r.by.Name(r.account.ListenerId),
		Service: r.by.Service, Origin: *cmp.Or(r.origin, &callerledger.Origin{}), Dropped: r.statedDrops > 0,
	}
	if !r.result.replay {
		added.Calls = r.calls
	}
	for _, items := range r.items {
		if len(items.calls) > 0 {
			added.Service = cmp.Or(added.Service, items.calls[0].CallerService)
		}
	}
	return entry.Add(added)
}

// auditAccounts records the gaps that the group's accounts have shown.
func (t *reportTx) auditAccounts() error {
	if t.book == nil {
		return nil
	}
	if !t.storeFull {
		if err := t.book.AppendLongGaps(t.o.Audit, t.o.Host); corruption.Ignore(err) != nil {
			return err
		}
	}
	gaps := t.book.Gaps()
	if len(gaps) == 0 {
		return nil
	}
	return t.addCounts(&t.host, audit.HostChain, func(counts *audit.Counts) error {
		for _, gap := range gaps {
			counts.ResidencyGap(gap)
		}
		return nil
	})
}
