package boundaries_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service/denials"
	"github.com/dodona-project/dodona/host/service/sharing"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (c *cluster) startMonitor(id string) (*denials.Monitor, *callerledger.Tracker) {
	tracker, _ := c.startHost(id)
	monitor := denials.New(c.store, c.plane, tracker)
	go func() { _ = monitor.Run(c.t.Context()) }()
	return monitor, tracker
}

func (c *cluster) sharePay(consumers []string, regions ...string) (access sharing.Access) {
	c.t.Helper()
	c.must(c.plane.SetShared(c.t.Context(), "admin", &donav1.SetSharedServiceRequest{Service: "pay", Consumers: consumers, AllowedRegions: regions, Force: true}))
	c.view(func(tx store.ReadTx) (err error) {
		access, err = sharing.Load(tx, "pay")
		return err
	})
	return access
}

func (c *cluster) expectAlarms(want string, monitors ...*denials.Monitor) {
	c.t.Helper()
	for _, m := range monitors {
		c.equal(strings.Join(append(alarm.Texts(m.SharingAlarms()), m.RegionAlarms()...), "\n"), want)
	}
}

// keepTrying makes an attempt every 4 s for 40 s.
func keepTrying(attempt func()) {
	for range 10 {
		attempt()
		time.Sleep(4 * time.Second)
	}
}

func TestDeniedCallerRaisesOneAlarmWhileItTries(t *testing.T) {
	const denied = "caller ads is denied: pay is not shared with ads; an admin can grant access with dona share add pay --consumer ads"
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		a, _ := c.startMonitor("a")
		b, _ := c.startMonitor("b")
		access := c.sharePay([]string{"orders"})

		began := time.Now()
		for time.Since(began) < 25*time.Second { // the heartbeats repeat a single rejection
			a.NoteCalls("pay", map[string]uint32{"ads": uint32(time.Since(began).Milliseconds())})
			time.Sleep(5 * time.Second)
		}
		c.expectAlarms("", a, b)
		c.equal(fmt.Sprint(b.AddWarnings("pay", nil)), "["+denied+"]")

		attempts := func() {
			a.NoteWatch(access, "ads", "eu-west")
			a.NoteWatch(access, "ads", "us-east")
			b.NoteCalls("pay", map[string]uint32{"ads": 0})
			b.NoteWatch(access, "pay", "")
		}
		keepTrying(attempts)
		c.expectAlarms("service pay: "+denied, a, b)
		c.equal(fmt.Sprint(a.AlarmsOf("pay"), a.AlarmsOf("web")), "["+denied+"] []")

		time.Sleep(45 * time.Second)
		c.expectAlarms("", a, b)
		c.equal(fmt.Sprint(a.AddWarnings("pay", nil)), "[]")

		keepTrying(attempts)
		access = c.sharePay([]string{"orders", "ads"}, "eu-west")
		time.Sleep(3 * time.Second)
		c.expectAlarms("", a, b)

		keepTrying(func() { a.NoteWatch(access, "ads", "us-east") })
		c.expectAlarms("service pay: caller ads is denied: pay is shared only in eu-west; an admin can grant access from us-east with "+
			"dona share set pay --consumer 'orders,ads' --region eu-west,us-east", a, b)
	})
}

func TestDeniedCallersAreLimited(t *testing.T) {
	inCluster(t, func(c *cluster) {
		m, _ := c.startMonitor("a")
		access := c.sharePay([]string{"orders"}, "eu-west")
		keepTrying(func() {
			for i := range 2000 {
				m.NoteWatch(access, "orders", fmt.Sprint("region-", i))
			}
			m.NoteWatch(access, "ads", "")
			m.NoteWatch(access, "x; reboot\x1b[2J", "")
		})
		alarms := m.AlarmsOf("pay")
		all := strings.Join(alarms, "\n")
		if len(alarms) != 66 || !strings.Contains(all, "caller ads") || strings.Contains(all, "reboot") {
			c.t.Errorf("got %d alarms:\n%s", len(alarms), all)
		}
		keepTrying(func() {
			for i := range 2000 {
				m.NoteWatch(access, fmt.Sprint("caller-", i), "")
			}
		})
		if n := len(m.AddWarnings("pay", nil)) + len(m.AlarmsOf("pay")); n > 512 {
			c.t.Errorf("the status has %d callers", n)
		}
	})
}

func TestUnplacedCallerRaisesOneAlarm(t *testing.T) {
	const unplaced = "caller orders declares region office, which is not defined, so it reaches only services with --cross-boundary: correct the name, " +
		"or run dona region set office --boundary eu; if it is outside every boundary, run dona region set office --release-callers"
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		a, tracker := c.startMonitor("a")
		b, _ := c.startMonitor("b")
		tracker.Join(client("reader", "", "192.0.2.9"), "only-flags", 0)
		tracker.Join(client("one", "office", "192.0.2.1"), "pay", 0)
		tracker.Join(client("two", "office", "192.0.2.2"), "pay", 0)
		time.Sleep(time.Minute)
		c.expectAlarms(unplaced, a, b)
		c.equal(fmt.Sprint(b.AlarmsOf("pay"), b.AddWarnings("pay", []string{unplaced})), "["+unplaced+"] []")

		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		time.Sleep(time.Minute)
		c.expectAlarms("", a, b)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false), Force: true})
		time.Sleep(time.Minute)
		c.expectAlarms(unplaced, a, b)

		change, err := c.editor.Set(c.t.Context(), "admin", &donav1.SetRegionRequest{Name: "office", Boundary: new("eu")})
		if !change.GetApplied() {
			c.t.Fatalf("the printed fix was not applied: %v, %v", change, err)
		}
		time.Sleep(3 * time.Second)
		c.expectAlarms("", a, b)

		leave := tracker.Join(client("typo", "EU_West", "192.0.2.1"), "pay", 0)
		time.Sleep(time.Minute)
		c.expectAlarms("caller orders declares region EU_West, which is not defined, so it reaches only services with --cross-boundary: correct the name to eu-west", a, b)
		leave(true)
		time.Sleep(45 * time.Second)
		c.expectAlarms("", a, b)
	})
}

func TestStoreCheckNamesAnUnplacedCallerThatHasStopped(t *testing.T) {
	inCluster(t, func(c *cluster) {
		expect := func(when string, want int) {
			c.t.Helper()
			report, err := fsck.Run(c.t.Context(), c.store, "example.org")
			c.must(err)
			named := strings.Count(fmt.Sprint(report.Warnings), "caller orders declares region office")
			if len(report.Warnings) != want || named != want {
				c.t.Errorf("%s: got the warnings %q, want %d", when, report.Warnings, want)
			}
		}
		c.threeInstances()
		c.setRegion("eu-west", "", "10.1.0.0/16")
		tracker, crash := c.startHost("h2")
		leave := tracker.Join(client("job", "office", "192.0.2.1"), "pay", 0)
		time.Sleep(time.Minute)
		c.report("job", call("west", c.version(), 33))
		leave(true)
		crash()
		time.Sleep(14 * time.Second)
		expect("without a boundary", 0)
		c.setRegion("eu-west", "eu")
		expect("before the calls are in the chain", 1)

		c.must(c.audit.Summarize(c.t.Context(), c.store, "pay"))
		time.Sleep(24 * time.Hour)
		for i := range 1200 {
			c.setPolicy(&donav1.SetServicePolicyRequest{HoldNewVariants: new(i%2 == 0)})
		}
		expect("many entries later", 1)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		expect("with an exception", 0)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false), Force: true})
		c.setRegion("office", "eu")
		expect("after the fix", 0)
	})
}
