package service_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/flags"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const darkKey = "svc/web/flag/dark"

func darkIn(values ...string) *donav1.FlagRule {
	return &donav1.FlagRule{Service: "web", Flag: "dark", Targeting: []*donav1.TargetingRule{
		{Attribute: "country", Operator: donav1.TargetingRule_OPERATOR_IN, Values: values, Variant: "v2"},
	}}
}

// darkWithIDs has count values of 38 encoded bytes each.
func darkWithIDs(seed, count int) *donav1.FlagRule {
	ids := make([]string, count)
	for i := range ids {
		ids[i] = fmt.Sprintf("%018d%018d", seed, i)
	}
	conditions := []*donav1.Condition{{Subject: &donav1.Condition_Attribute{Attribute: "id"}, Operator: donav1.Condition_OPERATOR_IN, Values: ids}}
	return &donav1.FlagRule{Service: "web", Flag: "dark", Targeting: []*donav1.TargetingRule{{Conditions: conditions, Variant: "v2"}}}
}

func switchedOff(rule *donav1.FlagRule) *donav1.FlagRule {
	rule = proto.CloneOf(rule)
	rule.Disabled = true
	return rule
}

func (w *world) send(req *donav1.SetFlagRequest) {
	w.tb.Helper()
	must(w.tb, w.plane.Flags.Set(context.Background(), "ann", req))
}

func (w *world) revert(req *donav1.RevertFlagRequest) (notes string, err error) {
	req.Service, req.Flag = "web", "dark"
	_, all, err := w.plane.Flags.Revert(context.Background(), "bob", req)
	return strings.Join(all, "; "), err
}

// revertsTo reverts the flag dark and compares the result and the notes.
func (w *world) revertsTo(req *donav1.RevertFlagRequest, want *donav1.FlagRule, wantNote string) {
	w.tb.Helper()
	notes, err := w.revert(req)
	must(w.tb, err)
	got := proto.CloneOf(w.build(nil).Config.Flags[0])
	got.Version, got.HashVersion, got.Extended = 0, 0, false
	if !proto.Equal(got, want) || !strings.Contains(notes, wantNote) || wantNote == "" && notes != "" {
		w.tb.Fatalf("got %.200v with notes %q, want %.200v with %q", got, notes, want, wantNote)
	}
}

func (w *world) revertFails(req *donav1.RevertFlagRequest, kind refusal.Kind, text string) {
	w.tb.Helper()
	before := w.version()
	if _, err := w.revert(req); !refusal.Is(err, kind) || !strings.Contains(err.Error(), text) || w.version() != before {
		w.tb.Fatalf("got %v, want an error with %q and no change", err, text)
	}
}

func (w *world) historyRecords() (keys []string, bytes int) {
	w.view(func(tx store.ReadTx) error {
		entries, err := tx.Scan(flags.HistoryIndex("web"), 0, store.MaxScore, 0)
		for _, e := range entries {
			key := flags.HistoryKey("web", e.Member)
			rec, err := tx.Get(key)
			must(w.tb, err)
			keys, bytes = append(keys, key), bytes+len(rec.Value)
		}
		return err
	})
	return keys, bytes
}

func TestRevertKeepsKillSwitchAndServerOnly(t *testing.T) {
	type revert = donav1.RevertFlagRequest
	w := newWorld(t)
	w.send(&donav1.SetFlagRequest{Rule: darkIn("CH")})
	w.revertFails(&revert{}, refusal.NotFound, "no earlier definition")
	w.send(&donav1.SetFlagRequest{Rule: darkIn("DE")})
	w.send(&donav1.SetFlagRequest{Rule: switchedOff(darkIn("DE"))})
	w.revertFails(&revert{}, refusal.Precondition, "stays disabled")
	w.revertFails(&revert{To: new(uint64(9))}, refusal.NotFound, "no definition after change 9")
	w.revertFails(&revert{To: new(uint64(1)), ExpectedChange: 2}, refusal.Precondition, "was changed since you read it")
	w.revertFails(&revert{To: new(uint64(1)), ExpectedVersion: 1 << 60}, refusal.Precondition, "was changed since you read it")
	w.revertsTo(&revert{To: new(uint64(1)), ExpectedChange: 3}, switchedOff(darkIn("CH")), "stays disabled")
	w.revertsTo(&revert{To: new(uint64(1)), Enable: true}, darkIn("CH"), "enabled again")
	w.revertFails(&revert{To: new(uint64(1))}, refusal.Precondition, "already has")

	w.send(&donav1.SetFlagRequest{Rule: darkIn("CH"), Info: &donav1.FlagInfo{ServerOnly: true}})
	w.revertFails(&revert{}, refusal.Precondition, "stays server-only")
	w.send(&donav1.SetFlagRequest{Rule: darkIn("FR")})
	w.send(&donav1.SetFlagRequest{Rule: darkIn(), Delete: true})
	w.revertFails(&revert{To: new(uint64(8))}, refusal.NotFound, "change 8 deleted")
	w.revertsTo(&revert{To: new(uint64(2))}, darkIn("DE"), "stays server-only")
	if !w.build(nil).ServerOnly("dark") {
		t.Error("the flag is no longer server-only")
	}
}

func TestRevertEnablesRulesOnlyOnRequest(t *testing.T) {
	type revert = donav1.RevertFlagRequest
	first := new(uint64(1))
	w := newWorld(t)
	w.send(&donav1.SetFlagRequest{Rule: switchedOff(darkIn("CH"))})
	w.send(&donav1.SetFlagRequest{Rule: darkIn("CH")})
	w.revertFails(&revert{To: first, KeepEnabled: true}, refusal.Precondition, "stays enabled")
	w.send(&donav1.SetFlagRequest{Rule: darkIn("DE")})
	w.revertsTo(&revert{To: first, KeepEnabled: true}, darkIn("CH"), "stays enabled")
	w.revertsTo(&revert{To: first}, switchedOff(darkIn("CH")), "now disabled")

	w.send(&donav1.SetFlagRequest{Rule: darkIn("FR")})
	w.revertsTo(&revert{}, switchedOff(darkIn("CH")), "now disabled")

	w.send(&donav1.SetFlagRequest{Rule: darkIn(), Delete: true})
	w.revertsTo(&revert{To: new(uint64(3))}, switchedOff(darkIn("DE")), "stays disabled")
}

func TestHistoryWithCorruptRecords(t *testing.T) {
	w := newWorld(t)
	w.send(&donav1.SetFlagRequest{Rule: darkIn("CH"), Info: &donav1.FlagInfo{ServerOnly: true}})
	corrupt := func(key string) { w.update(func(tx store.Tx) error { return tx.Put(key, []byte("\xff\xff")) }) }
	for _, repair := range []func(){
		func() { w.revertsTo(&donav1.RevertFlagRequest{}, darkIn("CH"), "") },
		func() { w.send(&donav1.SetFlagRequest{Rule: darkIn("DE")}) },
	} {
		corrupt(darkKey)
		if repair(); !w.build(nil).ServerOnly("dark") {
			t.Error("repairing the flag made it visible to browsers")
		}
	}

	keys, _ := w.historyRecords()
	for _, key := range keys {
		corrupt(key)
	}
	w.revertFails(&donav1.RevertFlagRequest{}, refusal.NotFound, "no earlier definition")
	w.send(&donav1.SetFlagRequest{Rule: switchedOff(darkIn("DE"))})
	w.revertsTo(&donav1.RevertFlagRequest{Enable: true}, darkIn("DE"), "enabled again")
	expectProblems := func(want int) {
		t.Helper()
		w.view(func(tx store.ReadTx) error {
			_, problems, err := w.plane.Verify(tx, "web")
			if len(problems) != want {
				t.Errorf("problems: %q, want %d", problems, want)
			}
			return err
		})
	}
	expectProblems(3)
	must(t, w.plane.Flags.DeleteHistory(t.Context(), "ann", &donav1.DeleteFlagHistoryRequest{Service: "web", Flag: "dark"}))
	expectProblems(0)

	w.send(&donav1.SetFlagRequest{Rule: darkIn("FR")})
	if keys, _ = w.historyRecords(); len(keys) != 1 || !strings.Contains(keys[0], "/0000000006/") {
		t.Fatalf("records after deleting five changes and making one: %q", keys)
	}
	w.update(func(tx store.Tx) error { return w.plane.Delete(tx, "web") })
	w.view(func(tx store.ReadTx) error {
		rec, err := tx.Get(keys[0])
		if rec.Exists() {
			t.Error("the history outlasts its service")
		}
		return err
	})
}

func TestHistoryOfLongLists(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	w := newWorld(t)
	first, second := darkWithIDs(1, 100_000), darkWithIDs(2, 100_000)
	for _, rule := range []*donav1.FlagRule{first, switchedOff(first), first} {
		w.send(&donav1.SetFlagRequest{Rule: rule})
	}
	if _, bytes := w.historyRecords(); bytes > 1000 {
		t.Errorf("creating and toggling a flag stored %d bytes", bytes)
	}
	w.send(&donav1.SetFlagRequest{Rule: second})
	w.send(&donav1.SetFlagRequest{Rule: second, Delete: true})
	w.revertsTo(&donav1.RevertFlagRequest{}, second, "")
	w.revertsTo(&donav1.RevertFlagRequest{To: new(uint64(1))}, first, "")
	w.revertsTo(&donav1.RevertFlagRequest{}, second, "")
	w.revertsTo(&donav1.RevertFlagRequest{}, first, "")
	if _, bytes := w.historyRecords(); bytes > 16<<20 {
		t.Errorf("the history has %d bytes", bytes)
	}
}

// nearlyFull fails every transaction that writes a large record.
type nearlyFull struct{ store.Store }

type nearlyFullTx struct{ store.Tx }

func (s nearlyFull) Update(ctx context.Context, d store.Durability, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, d, func(tx store.Tx) error { return fn(nearlyFullTx{tx}) })
}

func (tx nearlyFullTx) Put(key string, value []byte) error {
	if len(value) > 10_000 {
		return store.ErrFull
	}
	return tx.Tx.Put(key, value)
}

func TestFullStoreDropsHistoryOnlyForAKillSwitch(t *testing.T) {
	w := newWorld(t)
	w.send(&donav1.SetFlagRequest{Rule: darkWithIDs(1, 1000)})
	w.plane = service.New(nearlyFull{w.store}, w.audit, "h1")
	if err := w.setFlag(darkIn("CH")); err == nil {
		t.Fatal("an ordinary change lost the previous definition")
	}
	w.send(&donav1.SetFlagRequest{Rule: darkIn(), Delete: true})
	w.revertFails(&donav1.RevertFlagRequest{}, refusal.NotFound, "were not kept")
}

func TestLastUseAndTypeErrors(t *testing.T) {
	w := newWorld(t)
	w.send(&donav1.SetFlagRequest{Rule: darkIn("CH")})
	now, metrics := time.UnixMilli(1_800_000_000_000), prometheus.NewRegistry()
	reports := service.NewReports(w.plane, &counted{}, func() time.Time { return now }, metrics)
	sequence := uint64(0)
	report := func(b *donav1.StatsBatch) {
		t.Helper()
		sequence++
		b.ReporterId, b.Sequence = "r", sequence
		if ack, _, err := reports.Take(t.Context(), service.Reporter{Actor: "app"}, b); err != nil || ack.Dropped != 0 {
			t.Fatal(ack, err)
		}
	}
	use := func(typeErrors uint32) {
		t.Helper()
		report(&donav1.StatsBatch{FlagUses: []*donav1.FlagUse{
			{Service: "web", Flag: "dark", TypeErrors: typeErrors}, {Service: "web", Flag: "gone"}, {Service: "web", Flag: "a/b"}, {Service: "unknown", Flag: "dark", TypeErrors: 7},
		}})
	}
	expect := func(usedMS int64, typeErrors uint64) {
		t.Helper()
		w.view(func(tx store.ReadTx) error {
			state, err := flags.State(tx, "web", "dark")
			must(t, err)
			details, err := flags.Details(tx, []*statev1.FlagState{state}, now)
			must(t, err)
			unknown, err := tx.Get("exp/web/gone")
			if d := details[0]; d.LastUsedUnixMs != usedMS || d.TypeErrors != typeErrors || unknown.Exists() {
				t.Errorf("got %v, want use at %d and %d type errors; an unknown flag has a record: %v", d, usedMS, typeErrors, unknown.Exists())
			}
			return err
		})
	}
	expect(0, 0)
	report(&donav1.StatsBatch{Exposures: []*donav1.Exposure{{Service: "web", Flag: "dark", UnixMs: now.UnixMilli()}}})
	first := now.UnixMilli()
	now = now.Add(30 * time.Second)
	use(0)
	expect(first, 0)
	use(2)
	now = now.Add(time.Hour)
	use(3)
	last := now.UnixMilli()
	expect(last, 5)
	now = now.Add(90 * 24 * time.Hour)
	expect(last, 0)
	use(0)
	expect(now.UnixMilli(), 0)

	families, err := metrics.Gather()
	must(t, err)
	var counts []float64
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == "dona_flag_type_errors_total" {
				counts = append(counts, m.Counter.GetValue())
			}
		}
	}
	if !slices.Equal(counts, []float64{5}) {
		t.Errorf("the metric has %v, want one series with 5", counts)
	}
}
