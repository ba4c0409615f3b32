package members

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	gateway = controlplanev1.Member_KIND_GATEWAY
	checker = controlplanev1.Member_KIND_CHECKER
)

// kindNames are also the sources of the alarms.
var kindNames = map[controlplanev1.Member_Kind]string{gateway: "gateway", checker: "checker"}

const recordIndex = "member"

func recordKey(name string) string          { return "member/" + name }
func nameOf(r *statev1.MemberRecord) string { return kindNames[r.Kind] + "/" + r.Id }

// Packages pool and healthcheck write these.
const (
	workerIndex  = "pool/workers"
	checkerIndex = "checker"
)

func workerKey(id string) string  { return "pool/worker/" + id }
func runtimeKey(id string) string { return "pool/runtime/" + id }
func issuedKey(id string) string  { return "pool/issued/" + id }
func checkerKey(id string) string { return "checker/" + id }

// A member is a gateway or checker as its registration and its own record describe it together.
type member struct {
	*statev1.MemberRecord
	stored  *statev1.MemberRecord // nil if it has no record
	renewed int64                 // grows with each renewal of its registration; 0 if it has none
	fenced  bool                  // it has rejected its snapshot, so the hosts reject its reports
}

func (m *member) name() string { return nameOf(m.MemberRecord) }

func (m *member) silence(now time.Time) time.Duration { return now.Sub(time.UnixMilli(m.SeenMs)) }

// markSilent makes the record apply until the registration is renewed again.
func (m *member) markSilent() { m.RenewedMs = cmp.Or(m.RenewedMs, m.renewed, m.SeenMs) }

// loadAll returns the gateways and then the checkers, each by ID. It omits corrupt records.
func loadAll(tx store.ReadTx) ([]*member, error) {
	indexes, err := store.ScanMany(tx, store.ScanQuery{Index: workerIndex}, everything(checkerIndex), everything(recordIndex))
	if err != nil {
		return nil, err
	}
	workers, checkers, records := indexes[0], indexes[1], indexes[2]
	all := slices.Concat(keys(workers, workerKey, runtimeKey, issuedKey), keys(checkers, checkerKey), keys(records, recordKey))
	if _, err := tx.GetMany(all...); corruption.Ignore(err) != nil {
		return nil, err
	}
	byName := map[string]*member{}
	for i, e := range slices.Concat(workers, checkers) {
		load := loadChecker
		if i < len(workers) {
			load = loadGateway
		}
		m, err := load(tx, e.Member)
		if err != nil {
			return nil, err
		}
		if m != nil {
			byName[m.name()] = m
		}
	}
	for _, e := range records {
		record := new(statev1.MemberRecord)
		if err := corruption.LoadOrEmpty(tx, recordKey(e.Member), record); err != nil {
			return nil, err
		}
		if nameOf(record) == e.Member {
			byName[e.Member] = withRecord(byName[e.Member], record)
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *member) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Id, b.Id))
	}), nil
}

func everything(index string) store.ScanQuery {
	return store.ScanQuery{Index: index, To: store.MaxScore}
}

func keys(entries []store.Entry, of ...func(string) string) (all []string) {
	for _, e := range entries {
		for _, key := range of {
			all = append(all, key(e.Member))
		}
	}
	return all
}

// withRecord applies a record, unless the member has returned since. m is nil without a registration.
func withRecord(m *member, record *statev1.MemberRecord) *member {
	if m == nil {
		m = &member{}
	}
	m.stored = record
	if !m.returnedSince(record) {
		m.MemberRecord = proto.CloneOf(record)
	}
	return m
}

func (m *member) returnedSince(record *statev1.MemberRecord) bool {
	if record.RenewedMs == 0 || m.renewed <= record.RenewedMs {
		return false
	}
	// A host renews a checker's registration while its stream is open, even if its machine is gone.
	awaitsHeartbeat := record.Kind == checker && !expected(record)
	return !awaitsHeartbeat || m.InstanceId != record.InstanceId
}

// expected reports whether a member's silence raises no alarm.
func expected(r *statev1.MemberRecord) bool { return r.Stopped || r.NoAlarm || r.Forgotten }

// loadGateway returns nil if the worker is not registered.
func loadGateway(tx store.ReadTx, id string) (*member, error) {
	worker, report, sent := new(statev1.WorkerState), new(statev1.WorkerRuntime), new(statev1.WorkerSnapshots)
	for key, record := range map[string]proto.Message{workerKey(id): worker, runtimeKey(id): report, issuedKey(id): sent} {
		if err := corruption.LoadOrEmpty(tx, key, record); err != nil {
			return nil, err
		}
	}
	if worker.WorkerId == "" {
		return nil, nil
	}
	renewed := ownership.Renewed(worker, report)
	return &member{renewed: renewed, fenced: ownership.Shut(sent), MemberRecord: &statev1.MemberRecord{
		Kind: gateway, Id: id, InstanceId: worker.InstanceId, Version: worker.Build, Zone: worker.Zone, SeenMs: renewed,
		Stopped: report.Draining,
		// Every proxy-gateway reports a version, and drains when it shuts down. Other programs need do neither.
		NoAlarm: worker.Build == "",
	}}, nil
}

// loadChecker returns nil if no external checker is registered with the ID.
func loadChecker(tx store.ReadTx, id string) (*member, error) {
	registration := new(statev1.Checker)
	if err := corruption.LoadOrEmpty(tx, checkerKey(id), registration); err != nil || !registration.Outside {
		return nil, err
	}
	return &member{renewed: registration.UntilMs, MemberRecord: &statev1.MemberRecord{
		Kind: checker, Id: id, InstanceId: registration.InstanceId, SeenMs: min(registration.UntilMs, tx.Now().UnixMilli()), NoAlarm: true,
	}}, nil
}

func save(tx store.Tx, r *statev1.MemberRecord) error {
	if err := store.Save(tx, recordKey(nameOf(r)), r); err != nil {
		return err
	}
	return tx.IndexPut(recordIndex, nameOf(r), uint64(r.SeenMs))
}

func remove(tx store.Tx, name string) error {
	if err := tx.Delete(recordKey(name)); err != nil {
		return err
	}
	return tx.IndexDelete(recordIndex, name)
}
