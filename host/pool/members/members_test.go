package members

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// fixture is one host on a store with a manual clock.
type fixture struct {
	Registry
	t       *testing.T
	now     time.Time
	monitor *Monitor
	alarms  *alarm.Set
	log     bytes.Buffer
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, now: time.UnixMilli(1_700_000_000_000)}
	st := embedded.OpenMemory(embedded.Options{Clock: func() time.Time { return f.now }})
	t.Cleanup(func() { _ = st.Close() })
	f.Registry = Registry{Store: st, Actions: audit.Guard(st), Audit: audit.New("example.org")}
	f.restartHost()
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) restartHost() {
	f.alarms = new(alarm.Set)
	f.monitor = NewMonitor(f.Store, f.alarms, hclog.New(&hclog.LoggerOptions{Output: &f.log}))
	f.must(f.monitor.poll(f.t.Context()))
}

// run lets time pass, and calls each function before every poll.
func (f *fixture) run(d time.Duration, each ...func()) {
	for end := f.now.Add(d); f.now.Before(end); {
		f.now = f.now.Add(pollEvery)
		for _, do := range each {
			do()
		}
		f.must(f.monitor.poll(f.t.Context()))
	}
}

func (f *fixture) put(key string, record proto.Message, index, member string, score int64) {
	f.must(f.Store.Update(f.t.Context(), store.Soft, func(tx store.Tx) error {
		if err := store.Save(tx, key, record); err != nil {
			return err
		}
		return tx.IndexPut(index, member, uint64(score))
	}))
}

func (f *fixture) report(id, build string, draining bool) {
	f.put(workerKey(id), &statev1.WorkerState{WorkerId: id, Build: build, SessionId: "s"}, workerIndex, id, 0)
	f.put(runtimeKey(id), &statev1.WorkerRuntime{SessionId: "s", AcceptedMs: f.now.UnixMilli(), Draining: draining}, workerIndex, id, 0)
}

// claim renews a checker's registration, as its open task stream does.
func (f *fixture) claim(id, instance string) {
	until := f.now.Add(20 * time.Second).UnixMilli()
	f.put(checkerKey(id), &statev1.Checker{Outside: true, InstanceId: instance, UntilMs: until}, checkerIndex, id, until)
}

// expire removes a registration, as the hosts do after a long silence.
func (f *fixture) expire(id string) {
	f.must(f.Store.Update(f.t.Context(), store.Soft, func(tx store.Tx) error {
		if err := tx.Delete(workerKey(id)); err != nil {
			return err
		}
		return tx.Delete(checkerKey(id))
	}))
}

func (f *fixture) heartbeat(id, process string, stopping bool) {
	f.must(f.Heartbeat(f.t.Context(), &controlplanev1.CheckerHeartbeatRequest{
		CheckerId: id, InstanceId: "i", Process: process, Version: "1.4.0", Stopping: stopping,
	}))
}

// expect checks the list, and that exactly the missing members have alarms.
func (f *fixture) expect(want string) {
	f.t.Helper()
	list, err := f.List(f.t.Context())
	f.must(err)
	var got []string
	for _, m := range list {
		got = append(got, m.Id+" "+strings.TrimPrefix(m.State.String(), "STATE_"))
	}
	if strings.Join(got, ", ") != want || len(f.alarms.List()) != strings.Count(want, "MISSING") {
		f.t.Fatalf("got %q with the alarms %q, want %q", got, f.alarms.List(), want)
	}
}

func TestKilledGateway(t *testing.T) {
	f := newFixture(t)
	f.report("gw", "1.4.0", false)
	f.run(14 * time.Second)
	f.expect("gw RUNNING")
	f.run(8 * time.Second)
	f.expire("gw") // the earliest that any configuration allows
	f.expect("gw SILENT")
	f.run(8 * time.Second)
	f.expect("gw MISSING")
	if active := f.alarms.Active(); len(active["gateway"]) != 1 {
		t.Errorf("the alarm has another source: %v", active)
	}
	f.report("replacement", "1.5.0", false)
	f.run(4 * time.Second)
	f.expect("gw MISSING, replacement RUNNING")
	if n := strings.Count(f.log.String(), "gateway has disappeared without shutting down: id=gw version=1.4.0"); n != 1 {
		t.Errorf("logged %d times: %s", n, &f.log)
	}
	f.restartHost()
	f.expect("gw MISSING, replacement RUNNING")
	f.report("gw", "1.5.0", false)
	f.run(2 * time.Second)
	f.expect("gw RUNNING, replacement RUNNING")
}

func TestNoAlarmWhereAShutdownIsPossible(t *testing.T) {
	f := newFixture(t)
	f.report("drained", "1.4.0", true)
	f.report("sdk", "", false)
	f.claim("third-party", "i")
	f.claim("stopped", "i")
	f.heartbeat("stopped", "p", true)
	f.heartbeat("stopped", "p", false) // delayed
	f.run(2 * time.Minute)
	f.expect("drained STOPPED, sdk SILENT, stopped STOPPED, third-party SILENT")
	for _, id := range []string{"drained", "sdk", "third-party", "stopped"} {
		f.expire(id)
	}
	f.run(2 * time.Second)
	f.expect("")
}

func TestCheckerWhoseStreamStaysOpen(t *testing.T) {
	f := newFixture(t)
	f.claim("paris", "i")
	f.heartbeat("paris", "new", false)
	f.heartbeat("paris", "old", true)
	f.run(time.Minute, func() { f.claim("paris", "i") })
	f.expect("paris MISSING")
	f.heartbeat("paris", "newer", false)
	f.run(2 * time.Second)
	f.expect("paris RUNNING")
	f.run(time.Minute, func() { f.claim("paris", "a checker without heartbeats") })
	f.expect("paris RUNNING")
}

func TestMembersGetTimeToReconnect(t *testing.T) {
	for name, recoverHost := range map[string]func(*fixture){"hosts down": (*fixture).restartHost, "store down": func(*fixture) {}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.report("dead", "1.4.0", false)
			f.report("slow", "1.4.0", false)
			f.run(2 * time.Second)
			f.now = f.now.Add(time.Hour)
			recoverHost(f)
			f.run(80 * time.Second)
			f.expect("dead SILENT, slow SILENT")
			f.run(20*time.Second, func() { f.report("slow", "1.4.0", false) })
			f.expect("dead MISSING, slow RUNNING")
		})
	}
}

func TestFencedGatewayIsNotMissingWhileItIsRegistered(t *testing.T) {
	f := newFixture(t)
	f.report("gw", "1.5.0", false)
	f.put(issuedKey("gw"), &statev1.WorkerSnapshots{RefusedVersion: 2}, workerIndex, "gw", 0)
	f.run(time.Minute)
	f.expect("gw SILENT")
	f.expire("gw")
	f.run(2 * time.Second)
	f.expect("gw MISSING")
}

func TestForget(t *testing.T) {
	f := newFixture(t)
	f.report("a", "1.4.0", false)
	f.claim("b", "i")
	f.heartbeat("b", "p", false)
	f.run(time.Minute, func() { f.report("alive", "1.4.0", false) })
	for id, want := range map[string]refusal.Kind{"alive": refusal.Precondition, "typo": refusal.NotFound} {
		if _, err := f.Forget(t.Context(), "ada", []string{"a", id}); !refusal.Is(err, want) {
			t.Errorf("forget %s: %v", id, err)
		}
	}
	f.expect("a MISSING, alive RUNNING, b MISSING")
	_, err := f.Forget(t.Context(), "ada", []string{"a"})
	f.must(err)
	f.run(4 * time.Second)
	f.expect("alive RUNNING, b MISSING")
	_, err = f.Forget(t.Context(), "ada", nil)
	f.must(err)
	f.run(time.Minute, func() { f.report("alive", "1.4.0", false) })
	f.expect("alive RUNNING")
	f.report("a", "1.4.0", false)
	f.run(30*time.Second, func() { f.report("alive", "1.4.0", false) })
	f.expect("a MISSING, alive RUNNING")
}

func TestListIsBounded(t *testing.T) {
	f := newFixture(t)
	for i := range maxDeparted + 10 {
		r := &statev1.MemberRecord{Kind: gateway, Id: fmt.Sprint("gw-", i), SeenMs: f.now.Add(-time.Hour).UnixMilli() + int64(i), Missing: true}
		r.RenewedMs = r.SeenMs
		f.put(recordKey(nameOf(r)), r, recordIndex, nameOf(r), r.SeenMs)
	}
	f.run(2 * time.Second)
	list, err := f.List(t.Context())
	f.must(err)
	if len(list) != maxDeparted || list[0].Id != "gw-10" {
		t.Errorf("%d members, beginning with %v", len(list), list[0])
	}
	f.now = f.now.Add(keepMissing)
	f.run(20 * time.Second)
	f.expect("")
	err = f.Heartbeat(t.Context(), &controlplanev1.CheckerHeartbeatRequest{CheckerId: "unregistered", Process: "p"})
	if !refusal.Is(err, refusal.Precondition) {
		t.Errorf("a heartbeat without a registration: %v", err)
	}
}
