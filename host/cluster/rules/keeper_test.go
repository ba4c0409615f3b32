package rules_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/fsck/rulekinds"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func memory(t testing.TB) store.Store {
	st := embedded.OpenMemory(embedded.Options{})
	t.Cleanup(func() { _ = st.Close() })
	return st
}

// An editor changes rules as the API does.
type editor struct {
	testing.TB
	store store.Store
	log   *audit.Log
	plane *service.Plane
}

// edit on a store as it was opened is a host that keeps no copy.
func edit(t testing.TB, st store.Store) *editor {
	log := audit.New("example.org")
	return &editor{t, st, log, service.New(st, log, "test")}
}

type host struct {
	*editor
	keeper *rules.Keeper
	node   *cluster.Node
	alarms *alarm.Set

	logged       atomic.Pointer[string]
	corruptStore bool
}

func (h *host) Write(p []byte) (int, error) {
	line := string(p)
	h.logged.Store(&line)
	return len(p), nil
}

func start(t testing.TB, st store.Store, dir string) *host {
	raw := edit(t, st)
	h := &host{alarms: new(alarm.Set), node: cluster.New(cluster.Options{Store: st, Shared: true, Audit: raw.log, HostID: filepath.Base(dir), TrustDomain: "example.org"})}
	// The keeper logs an error only if it writes a rule without its audit entry.
	logger := hclog.New(&hclog.LoggerOptions{Level: hclog.Error, Output: h})
	t.Cleanup(func() {
		if logged := h.logged.Load(); logged != nil && !h.corruptStore {
			t.Error(*logged)
		}
	})
	h.keeper = rules.New(rules.Options{
		Store: st, Copy: rules.OpenCopy(dir, hclog.NewNullLogger()), Kinds: rulekinds.All(raw.plane, raw.log),
		Cluster: h.node, HostID: filepath.Base(dir), Alarms: h.alarms, Logger: logger,
	})
	h.editor = edit(t, h.keeper.Store())
	return h
}

func (h *host) review() string {
	h.Helper()
	warnings, err := h.keeper.ReviewAll(h.Context())
	must(h, err)
	return strings.Join(warnings, "\n")
}

func (e *editor) share(name string, consumers ...string) {
	e.Helper()
	must(e, e.plane.SetShared(e.Context(), "admin", &donav1.SetSharedServiceRequest{Service: name, Consumers: consumers, Delete: len(consumers) == 0}))
}

func (e *editor) allow(regions ...string) {
	e.Helper()
	req := &donav1.SetServicePolicyRequest{Service: "pay", ClearResidency: len(regions) == 0}
	if len(regions) > 0 {
		req.Residency = &donav1.ResidencyPolicy{AllowedRegions: regions}
	}
	must(e, e.plane.SetPolicy(e.Context(), "admin", req, nil, nil))
}

func (e *editor) except(granted bool) {
	e.Helper()
	must(e, e.plane.SetPolicy(e.Context(), "admin", &donav1.SetServicePolicyRequest{Service: "pay", CrossBoundary: &granted}, nil, nil))
}

func (e *editor) region(name, boundary string) {
	e.Helper()
	_, err := boundaries.Editor{Store: e.store, Audit: e.log, Plane: e.plane}.Set(e.Context(), "admin", &donav1.SetRegionRequest{Name: name, Boundary: &boundary, Force: true, ReleaseCallers: true})
	must(e, err)
}

// state describes the regions and the rules of pay.
func (e *editor) state() (text string) {
	e.Helper()
	must(e, e.store.View(e.Context(), func(tx store.ReadTx) error {
		policy, policyErr := e.plane.Policy(tx, "pay")
		shared, sharedErr := sharing.Load(tx, "pay")
		table, tableErr := regions.Load(tx)
		exceptions, err := regions.Exceptions(tx)
		text = fmt.Sprint("allowed ", policy.GetResidency().GetAllowedRegions(), " exceptions ", exceptions, " shared ", shared.Rule.GetConsumers(), " eu ", table.Members("eu"))
		return errors.Join(policyErr, sharedErr, tableErr, err)
	}))
	return text
}

func (e *editor) expect(want string) {
	e.Helper()
	if got := e.state(); got != want {
		e.Fatalf("the rules are %q, want %q", got, want)
	}
}

// later separates two changes that no store orders.
func later() { time.Sleep(20 * time.Millisecond) }

func TestNewestRuleApplies(t *testing.T) {
	tight := func(e *editor) {
		e.allow("fr")
		e.except(false)
		e.share("pay", "orders")
		e.region("fr", "eu")
	}
	loose := func(e *editor) {
		e.allow("fr", "us")
		e.except(true)
		e.share("pay", "*")
		e.region("fr", "")
	}
	disjoint := func(e *editor) {
		e.allow("de")
		e.share("pay", "blog")
	}
	deleted := func(e *editor) {
		e.allow()
		e.share("pay")
		must(e, e.store.Update(e.Context(), store.Hard, func(tx store.Tx) error { return e.plane.Delete(tx, "pay") }))
	}
	for name, changes := range map[string][2]func(*editor){
		"tightened": {loose, tight}, "loosened": {tight, loose}, "disjoint": {tight, disjoint}, "deleted": {loose, deleted},
	} {
		for _, backup := range []string{"erased", "stamped", "of the previous release"} {
			t.Run(name+"/"+backup, func(t *testing.T) {
				recovered, live := memory(t), memory(t)
				older, newer := t.TempDir(), t.TempDir()
				switch backup {
				case "stamped":
					changes[0](start(t, recovered, t.TempDir()).editor)
				case "of the previous release":
					changes[0](edit(t, recovered))
				}
				later()
				changes[0](start(t, live, older).editor)
				h := start(t, live, newer)
				changes[1](h.editor)
				want := h.state()

				// Neither host has stopped cleanly, and one has missed the second change.
				for _, order := range [][]string{{older, newer, older}, {newer, older}} {
					for _, dir := range order {
						must(t, start(t, recovered, dir).keeper.Sync(t.Context()))
					}
					edit(t, recovered).expect(want)
					recovered = memory(t)
				}
			})
		}
	}
}

func TestChangeWithoutACopyReplacesOnlyItsOwnRule(t *testing.T) {
	dir, recovered := t.TempDir(), memory(t)
	h := start(t, memory(t), dir)
	h.region("fr", "eu")
	h.allow("fr")
	h.share("pay", "orders")
	later()
	fresh := start(t, recovered, t.TempDir())
	fresh.region("de", "eu")
	fresh.except(true)
	fresh.share("pay", "blog")
	fresh.review()
	start(t, recovered, dir).expect("allowed [fr] exceptions [pay] shared [blog] eu [de fr]")
}

func TestChangesOfAHostWithoutACopyAreKept(t *testing.T) {
	dir, live := t.TempDir(), memory(t)
	previous := edit(t, live)
	previous.region("fr", "eu")
	h := start(t, live, dir)
	h.share("pay", "orders", "blog")
	h.allow("fr")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = h.keeper.Run(ctx) })
	previous.share("pay", "orders")
	previous.allow()
	const want = "allowed [] exceptions [] shared [orders] eu [fr]"
	testwait.Until(t, "the copy", func() bool {
		snapshot := t.TempDir()
		must(t, os.CopyFS(snapshot, os.DirFS(dir)))
		return start(t, memory(t), snapshot).state() == want
	})
	previous.expect(want)
}

// failingOver is a store whose master is replaced.
type failingOver struct {
	store.Store
	first atomic.Uint64
}

func (s *failingOver) Info() store.Info { return store.Info{First: s.first.Load()} }

func TestNoTransactionSeesWhatAFailoverHasLost(t *testing.T) {
	st := &failingOver{Store: memory(t)}
	h := start(t, st, t.TempDir())
	h.share("pay", "orders")

	st.Store = memory(t)
	st.first.Add(1 << 32)
	h.expect("allowed [] exceptions [] shared [orders] eu []")
	if len(h.alarms.List()) != 1 {
		t.Errorf("alarms: %q", h.alarms.List())
	}

	st.Store = memory(t)
	st.first.Add(1 << 32)
	must(t, h.store.Update(t.Context(), store.Soft, func(tx store.Tx) error {
		shared, err := sharing.Load(tx, "pay")
		if err == nil && shared.Rule == nil {
			t.Error("an update has seen no sharing list")
		}
		return err
	}))
}

func TestReview(t *testing.T) {
	dir, recovered := t.TempDir(), memory(t)
	h := start(t, memory(t), dir)
	h.review()
	h.share("pay", "orders")

	fresh := start(t, recovered, t.TempDir())
	must(t, fresh.node.RecordRestore(t.Context()))
	for range 2 { // a copy of the recovered store is none
		if got := fresh.review(); !strings.HasPrefix(got, "no copy of the rules survived") {
			t.Errorf("without a copy: %q", got)
		}
	}
	start(t, recovered, dir).review()
	if got := fresh.review(); got != "a host's copy has a newer rule than this data, and it applies: pay is shared with orders" {
		t.Errorf("with another host's copy: %q", got)
	}
}

func TestReviewNamesAHostThatHasNotComparedItsCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, other, live, recovered := t.TempDir(), t.TempDir(), memory(t), memory(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = start(t, live, other).node.RunMembership(ctx, "", func() []string { return nil }) }()
		synctest.Wait()
		start(t, live, dir).review()

		h := start(t, recovered, dir)
		must(t, h.node.RecordRestore(t.Context()))
		if got := h.review(); !strings.HasPrefix(got, "host "+filepath.Base(other)+" has not compared") {
			t.Errorf("while the host is down: %q", got)
		}
		start(t, recovered, other).review()
		if got := h.review(); got != "" {
			t.Errorf("after its return: %q", got)
		}
	})
}

func TestCorruptFileIsAnEarlierCopy(t *testing.T) {
	dir := t.TempDir()
	h := start(t, memory(t), dir)
	h.share("pay", "first")
	h.share("pay", "second")
	file := filepath.Join(dir, "rules.cache")
	data, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(file, []byte(strings.Replace(string(data), "second", "sec0nd", 1)), 0o600))

	h = start(t, memory(t), dir)
	h.expect("allowed [] exceptions [] shared [first] eu []")
	h.allow("fr")
	start(t, memory(t), dir).expect("allowed [fr] exceptions [] shared [first] eu []")
}

func TestCorruptRecordsDoNotKeepARuleOut(t *testing.T) {
	dir, recovered := t.TempDir(), memory(t)
	h := start(t, memory(t), dir)
	h.allow("fr")
	h.share("pay", "orders")
	must(t, recovered.Update(t.Context(), store.Hard, func(tx store.Tx) error { return tx.Put("svc/pay/head", []byte{0xff}) }))
	h = start(t, recovered, dir)
	h.corruptStore = true
	h.expect("allowed [fr] exceptions [] shared [orders] eu []")
}

func TestUnsavedCopyRaisesAnAlarmAndIsRetried(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	h := start(t, memory(t), dir)
	h.share("pay", "orders")
	if got := h.alarms.List(); len(got) != 1 || !strings.Contains(got[0], "cannot save") {
		t.Fatalf("alarms: %q", got)
	}
	must(t, os.Mkdir(dir, 0o700))
	h.review()
	if got := h.alarms.List(); len(got) != 0 {
		t.Errorf("alarms: %q", got)
	}
	start(t, memory(t), dir).expect("allowed [] exceptions [] shared [orders] eu []")
}

func TestManyServices(t *testing.T) {
	if testing.Short() {
		t.Skip("it restores 5,000 rules to Redis")
	}
	const services = 5000
	dir := t.TempDir()
	live := memory(t)
	for i := range services {
		edit(t, live).share(fmt.Sprint("s", i), "orders")
	}
	h := start(t, live, dir)
	h.review()

	file := filepath.Join(dir, "rules.cache")
	before, err := os.Stat(file)
	must(t, err)
	began := time.Now()
	for i := range 100 {
		h.share("s0", fmt.Sprint("c", i))
	}
	t.Logf("a change takes %s, with a file of %d bytes", time.Since(began)/100, before.Size())
	after, err := os.Stat(file)
	must(t, err)
	if !os.SameFile(before, after) || before.Size() != after.Size() {
		t.Error("a change has rewritten or extended the file")
	}

	target, err := redis.ParseURL("redis://" + redistest.Start(t, redistest.Safe...).Addr)
	must(t, err)
	target.Cluster = "default"
	recovered, err := redis.Open(t.Context(), redis.Options{Target: target, Dir: filepath.Join(t.TempDir(), "data"), CallTimeout: 10 * time.Second})
	must(t, err)
	defer func() { must(t, recovered.Close()) }()
	began = time.Now()
	h = start(t, recovered, dir)
	testwait.Until(t, "the rules", func() bool { return h.keeper.Sync(t.Context()) == nil })
	t.Logf("restoring them takes %s", time.Since(began))
	must(t, recovered.View(t.Context(), func(tx store.ReadTx) error {
		names, err := h.plane.Services(tx)
		if err == nil && (len(names) != services || !slices.Contains(names, "s0")) {
			t.Errorf("%d services have their rule", len(names))
		}
		return err
	}))
}
