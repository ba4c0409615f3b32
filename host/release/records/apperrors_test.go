package records

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type fixture struct {
	*testing.T
	store store.Store
}

func withStore(t *testing.T, test func(fixture)) {
	f := fixture{t, embedded.OpenMemory(embedded.Options{})}
	test(f)
	f.must(f.store.Close())
}

func (f fixture) update(change func(store.Tx) error) {
	f.must(f.store.Update(f.Context(), store.Soft, change))
}

func (f fixture) send(variant string, counts *donav1.ErrorCounts, isFirst bool) {
	f.update(func(tx store.Tx) error { return ReportAppErrors(tx, "web", variant, counts, isFirst) })
}

func (f fixture) reject(variant string) {
	f.update(func(tx store.Tx) error { return SettleAppErrors(tx, "web", "v1", variant, false) })
}

func (f fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fixture) report(variant string, process int, isFirst bool, kinds ...int) {
	counts := &donav1.ErrorCounts{ProcessId: uint64(process)}
	for _, kind := range kinds {
		counts.Errors = append(counts.Errors, &donav1.UncaughtError{Id: fmt.Sprintf("%08x", kind), Type: "KeyError", Place: "a.py:1", Count: 1})
	}
	f.send(variant, counts, isFirst)
}

func (f fixture) load() (r AppErrors) {
	f.update(func(tx store.Tx) (err error) {
		r, err = LoadAppErrors(tx, "web")
		return err
	})
	return r
}

func (f fixture) expectNew(variant string, want int) {
	f.Helper()
	if got := f.load().New(variant, []string{"v1"}, nil); len(got) != want {
		f.Errorf("%s has the new errors %v, want %d", variant, got, want)
	}
}

func TestAnotherBuildUnderTheSameName(t *testing.T) {
	withStore(t, func(f fixture) {
		f.report("v1", 1, true)
		f.report("v2", 2, true, 7)
		f.report("v2", 3, true) // a restart
		f.reject("v2")
		f.report("v2", 3, false)
		f.expectNew("v2", 1)
		f.report("v2", 4, true)
		f.expectNew("v2", 0)
	})
}

func TestRecordIsLimited(t *testing.T) {
	withStore(t, func(f fixture) {
		f.report("v1", 1, true, 0)
		var kinds []int
		for i := range 2 * uncaught.MaxKinds {
			kinds = append(kinds, i)
		}
		for i := range maxVariants + 1 {
			variant := fmt.Sprint("rejected-", i)
			for process := range maxProcesses + 2 {
				f.report(variant, -1-process, true, kinds[process:]...)
			}
			f.reject(variant)
		}
		if r := f.load(); !r.IsRead("v1") || len(r.stored.Variants) != maxVariants || proto.Size(r.stored) > 160<<10 {
			f.Errorf("%d variants take %d bytes; v1 is read: %t", len(r.stored.Variants), proto.Size(r.stored), r.IsRead("v1"))
		}
	})
}

func TestMessagesAreNotStored(t *testing.T) {
	withStore(t, func(f fixture) {
		f.send("v1", &donav1.ErrorCounts{Errors: []*donav1.UncaughtError{
			{Id: "00000001", Type: "KeyError: a password", Place: "a.py:1", Count: 1},
			{Id: "00000002", Type: "KeyError", Place: "a.py:1\n\x1b[2J", Count: 1},
			{Id: "'; reboot", Type: "KeyError", Place: "a.py:1", Count: 1},
		}}, true)
		if r := f.load(); r.HasErrors() || !r.IsRead("v1") {
			f.Errorf("stored %v", r.stored)
		}
	})
}
