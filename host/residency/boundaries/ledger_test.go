package boundaries_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// accountant is a caller of pay in eu-west that sends an account.
type accountant struct {
	c        *cluster
	id       string
	client   callerledger.Client
	leave    func(closedByClient bool)
	sequence uint64
	account  *donav1.CallAccount
}

// startCaller connects a caller, which has sent its first account when this returns.
func (c *cluster) startCaller(host *callerledger.Tracker, id, listener string) *accountant {
	a := &accountant{c: c, id: id, client: client(id, "eu-west", "10.1.0.9")}
	a.client.SendsAccount = true
	a.account = &donav1.CallAccount{StartedUnixMs: time.Now().UnixMilli(), OldestVersion: c.version(), ListenerId: listener, Pod: "shop/" + id}
	a.connect(host)
	time.Sleep(100 * time.Millisecond)
	a.report(0)
	return a
}

func (a *accountant) connect(host *callerledger.Tracker) {
	a.leave = host.Join(a.client, "pay", a.account.OldestVersion)
}

// batch makes some calls, and returns the batch with them.
func (a *accountant) batch(calls uint32) *donav1.StatsBatch {
	last := a.account
	a.sequence++
	a.account = &donav1.CallAccount{
		Calls: last.Calls + uint64(calls), StartedUnixMs: last.StartedUnixMs, ThroughUnixMs: time.Now().UnixMilli(), PreviousThroughUnixMs: last.ThroughUnixMs,
		OldestVersion: last.OldestVersion, ExemptServices: last.ExemptServices, ListenerId: last.ListenerId, Pod: last.Pod,
	}
	batch := &donav1.StatsBatch{ReporterId: a.id, Sequence: a.sequence, Account: a.account}
	if calls > 0 {
		batch.Calls = []*donav1.CallOutcome{call("west", last.OldestVersion, calls)}
	}
	return batch
}

func (a *accountant) send(batch *donav1.StatsBatch) {
	a.c.t.Helper()
	batch.SentUnixMs = time.Now().UnixMilli()
	_, _, err := a.c.reports.Take(a.c.t.Context(), service.Reporter{Actor: "orders", Service: "orders"}, batch)
	a.c.must(err)
}

func (a *accountant) report(calls uint32) { a.send(a.batch(calls)) }

func (a *accountant) final() *donav1.StatsBatch {
	batch := a.batch(0)
	batch.Account.State = donav1.CallAccount_STATE_SHUT_DOWN
	return batch
}

// runFor lets callers report every 5 s.
func runFor(d time.Duration, callers ...*accountant) {
	for range d / (5 * time.Second) {
		time.Sleep(5 * time.Second)
		for _, a := range callers {
			a.report(1)
		}
	}
}

// withBoundary starts a host in a cluster whose rules are a minute old.
func (c *cluster) withBoundary() (host *callerledger.Tracker, crash func()) {
	c.threeInstances()
	c.threeRegions()
	time.Sleep(time.Minute)
	return c.startHost("h1")
}

func (c *cluster) recordedGaps() (gaps []residency.Gap) {
	c.t.Helper()
	for _, detail := range c.entries(audit.HostChain, residency.KindGap) {
		c.must(residency.EachGap(func(key string) string { return detail[key] }, func(g residency.Gap) { gaps = append(gaps, g) }))
	}
	return gaps
}

// openGaps returns those of a period that ended a moment ago.
func (c *cluster) openGaps() (gaps []residency.Gap) {
	c.t.Helper()
	c.view(func(tx store.ReadTx) error {
		ledger, err := callerledger.ReadLedger(tx)
		if err == nil {
			gaps, err = ledger.OpenGaps(tx, ledger.ReportedThrough()-1)
		}
		return err
	})
	return gaps
}

// summarize gives each gap's length in whole tens of seconds.
func summarize(gaps []residency.Gap) string {
	var lines []string
	for _, g := range gaps {
		lines = append(lines, fmt.Sprintf("%s %s %s x%d %ds", g.Reason, g.Instance, g.Risk, g.Count, (g.ToMS-g.FromMS)/10_000*10))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (c *cluster) expectGaps(recorded, open string) {
	c.t.Helper()
	c.equal("recorded:\n"+summarize(c.recordedGaps())+"\nopen:\n"+summarize(c.openGaps()), "recorded:\n"+recorded+"\nopen:\n"+open)
}

func (c *cluster) listMissing(req *donav1.ListMissingCallersRequest) (reply *donav1.ListMissingCallersReply) {
	c.t.Helper()
	c.view(func(tx store.ReadTx) (err error) {
		reply, err = callerledger.ListMissing(tx, req)
		return err
	})
	return reply
}

func TestOrdinaryOperationLeavesNoGap(t *testing.T) {
	inCluster(t, func(c *cluster) {
		first, crash := c.withBoundary()
		second, _ := c.startHost("h2")
		moves, cutOff, old := c.startCaller(first, "moves", ""), c.startCaller(second, "cut-off", ""), c.startCaller(second, "old", "port-80")

		brief := &accountant{c: c, id: "brief", client: client("brief", "eu-west", "10.1.0.9"), account: &donav1.CallAccount{OldestVersion: c.version()}}
		brief.client.SendsAccount = true
		brief.connect(second)
		brief.report(3)
		brief.send(brief.final()) // before its watch is written
		brief.leave(true)

		cutOff.leave(false)
		queued := cutOff.batch(7)
		crash()
		runFor(5*time.Second, old)
		moves.connect(second)
		next := c.startCaller(second, "next", "port-80")
		runFor(20*time.Second, moves, old, next)
		old.send(old.final())
		old.leave(true)

		runFor(2*time.Hour, moves, next)
		_, err := session.SweepFences(c.t.Context(), c.store)
		c.must(err)
		c.expectGaps("", "disconnected shop/cut-off uncounted x1 7220s")
		c.equal(strings.Join(alarm.Texts(second.MissingAlarms()), ""), "")
		cutOff.connect(second)
		cutOff.send(queued)
		runFor(10*time.Second, moves, next, cutOff)
		c.expectGaps("", "")
	})
}

func TestLostCallsAreDatedAndCounted(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		host, _ := c.startHost("h1")
		a := c.startCaller(host, "a", "")
		a.batch(1000) // lost before any region existed
		time.Sleep(time.Minute)
		a.report(1)
		c.threeRegions()
		a.account.OldestVersion = c.version()
		runFor(time.Minute, a)

		time.Sleep(20 * time.Second)
		a.batch(40)
		time.Sleep(9 * time.Second)
		replayed := a.batch(2)
		a.send(replayed)
		a.send(replayed)
		c.expectGaps("lost_calls shop/a uncounted x40 20s", "")

		time.Sleep(10 * time.Second)
		a.account.Calls += 5
		short := a.batch(1)
		short.Dropped = 9 // not only calls
		a.send(short)
		c.expectGaps("lost_calls shop/a uncounted x40 20s\nlost_calls shop/a uncounted x5 10s", "")
	})
}

func TestMissingCallerWithLooserRules(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		host, crash := c.startHost("h1")
		gone, stays := c.startCaller(host, "gone", ""), c.startCaller(host, "stays", "")
		gone.leave(true) // as a load balancer closes it
		time.Sleep(3 * time.Hour)
		c.threeRegions()
		looser := &donav1.ListMissingCallersRequest{Looser: true}
		c.equal(fmt.Sprint(c.listMissing(looser).Total, c.listMissing(&donav1.ListMissingCallersRequest{}).Total), "2 1")
		stays.account.OldestVersion = c.version()
		stays.report(0)
		c.equal(fmt.Sprint(c.listMissing(looser).Total), "1")

		crash()
		host, _ = c.startHost("h2")
		stays.connect(host)
		runFor(10*time.Second, stays)
		time.Sleep(time.Second)
		alarms := strings.Join(alarm.Texts(host.MissingAlarms()), "\n")
		if !strings.HasPrefix(alarms, "caller orders in eu-west (shop/gone) is missing") || !strings.Contains(alarms, "dona caller forget") {
			c.t.Errorf("alarms: %s", alarms)
		}
		c.equal(strings.Join(host.MissingAlarmsOf("pay"), "\n"), alarms)
		c.equal(strings.Join(host.MissingAlarmsOf("other"), "\n"), "")

		request := &donav1.ForgetCallersRequest{Region: "eu-west", Reason: "the machine is gone", DryRun: true}
		_, err := host.Forget(c.t.Context(), "admin", request)
		c.must(err)
		c.expectGaps("", "disconnected shop/gone crossing x0 10s\ndisconnected shop/gone uncounted x1 10810s")
		request.DryRun = false
		reply, err := host.Forget(c.t.Context(), "admin", request)
		c.must(err)
		c.expectGaps("disconnected shop/gone crossing x0 10s\ndisconnected shop/gone uncounted x1 10810s", "")
		c.equal(fmt.Sprint(host.MissingAlarms(), c.entries(audit.HostChain, residency.KindForget)), "[] [map[callers:orders count:1 reason:the machine is gone]]")
		if _, err := host.Forget(c.t.Context(), "admin", &donav1.ForgetCallersRequest{Ids: []string{reply.Callers[0].Id}}); !refusal.Is(err, refusal.NotFound) {
			c.t.Errorf("forgetting it again: %v", err)
		}

		gone.connect(host) // it is accounted for again, but does not report
		runFor(70*time.Second, stays)
		c.equal(summarize(c.openGaps()), "disconnected shop/gone crossing x1 70s")
		c.equal(fmt.Sprint(len(host.MissingAlarms())), "1")
	})
}

func TestCallerThatMissesARevocation(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		killed := c.startCaller(host, "killed", "")
		killed.leave(true)
		time.Sleep(time.Minute)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		cutOff := c.startCaller(host, "cut-off", "")
		cutOff.account.ExemptServices = []string{"pay"}
		cutOff.report(0)
		cutOff.leave(false)
		time.Sleep(time.Minute)
		c.expectGaps("", "disconnected shop/cut-off exception x1 60s\ndisconnected shop/killed uncounted x1 120s")
		c.equal(fmt.Sprint(host.MissingAlarms()), "[]")
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)})
		time.Sleep(time.Minute)
		c.expectGaps("", "disconnected shop/cut-off crossing x0 60s\ndisconnected shop/cut-off exception x1 120s\ndisconnected shop/killed uncounted x1 180s")
		c.equal(fmt.Sprint(len(host.MissingAlarms())), "1")
	})
}

func TestSuccessorEndsACaller(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		killed, saved, twin := c.startCaller(host, "killed", "a"), c.startCaller(host, "saved", "b"), c.startCaller(host, "twin", "c")
		beside := c.startCaller(host, "beside", "c")
		runFor(10*time.Second, killed, saved, twin, beside)
		late := killed.batch(4)
		killed.send(late) // the acknowledgement is lost
		files := []*donav1.StatsBatch{saved.batch(20), saved.final()}
		for _, a := range []*accountant{killed, saved, twin} {
			a.leave(true)
		}
		runFor(30*time.Second, beside)
		running := []*accountant{beside, c.startCaller(host, "after-killed", "a"), c.startCaller(host, "after-saved", "b")}
		runFor(5*time.Second, running...)
		for _, batch := range files {
			batch.Account.Relayed = true
			saved.send(batch)
		}
		runFor(25*time.Second, running...)
		c.expectGaps("disconnected shop/killed uncounted x1 30s", "disconnected shop/twin uncounted x1 60s")

		for _, a := range running {
			a.send(a.final())
			a.leave(true)
		}
		flows := c.flows()
		time.Sleep(26 * time.Hour)
		_, err := session.SweepFences(c.t.Context(), c.store)
		c.must(err)
		late.Account.Relayed = true
		killed.send(late)
		saved.send(files[1]) // its record has expired
		c.equal(c.flows(), flows)
		c.expectGaps("disconnected shop/killed uncounted x1 30s", "disconnected shop/twin uncounted x1 93660s")
	})
}

func TestCallerFoundStopped(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		killed, closed := c.startCaller(host, "killed", ""), c.startCaller(host, "closed", "")
		runFor(10*time.Second, killed, closed)
		closed.send(closed.final())
		killed.leave(true)
		closed.leave(true)
		time.Sleep(time.Minute)
		for _, a := range []*accountant{killed, killed, closed} {
			a.send(&donav1.StatsBatch{ReporterId: a.id, Sequence: 1 << 62, Account: &donav1.CallAccount{
				State: donav1.CallAccount_STATE_FOUND_STOPPED, StoppedBeforeUnixMs: time.Now().Add(-20 * time.Second).UnixMilli(), Relayed: true,
			}})
		}
		c.expectGaps("disconnected shop/killed uncounted x1 40s", "")
	})
}

func TestDeletedPodEndsOnlyItsCaller(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		beforeStart := time.Now().Add(-time.Second)
		a := c.startCaller(host, "web-0", "")
		whileRunning := time.Now()
		runFor(10*time.Second, a)
		a.leave(true)
		time.Sleep(time.Minute)
		deleted := time.Now().Add(-30 * time.Second)
		end := func(pod, address string, at time.Time) string {
			n, err := host.EndPods(c.t.Context(), []*donav1.DeletedPod{{Pod: pod, Address: address, DeletedUnixMs: at.UnixMilli()}})
			c.must(err)
			return fmt.Sprint(n)
		}
		c.equal(end("shop/web-0", "10.1.0.9", beforeStart)+end("shop/web-0", "10.1.0.9", whileRunning), "00")
		c.equal(end("shop/web-0", "10.2.0.9", deleted)+end("shop/web-1", "10.1.0.9", deleted), "00")
		c.equal(end("shop/web-0", "10.1.0.9", deleted)+end("shop/web-0", "10.1.0.9", deleted), "10")
		c.expectGaps("disconnected shop/web-0 uncounted x1 30s", "")
	})
}

func TestCallersWithoutAnAccount(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		host, _ := c.startHost("h1")
		xds := callerledger.Client{Kind: callerledger.XDS, Service: "front", Origin: client("", "eu-west", "10.1.0.1").Origin}
		reports, broken := client("reports", "eu-central", "10.2.0.2"), client("broken", "eu-west", "10.1.0.3")
		leaveXDS, leaveReports, leaveBroken := host.Join(xds, "pay", 0), host.Join(reports, "pay", c.version()), host.Join(broken, "pay", c.version())
		host.Sending(xds, "pay", c.version())
		host.Join(callerledger.Client{Kind: callerledger.Ingress, Service: "edge"}, "", 0)
		host.Join(client("no-routes", "eu-west", "10.1.0.4"), "absent", 0)
		c.report("reports")
		time.Sleep(time.Second)
		c.threeRegions()
		time.Sleep(2 * time.Second)
		host.Confirm(xds, "pay", c.version())
		host.Confirm(reports, "pay", c.version())
		time.Sleep(time.Second)
		c.expectGaps("", "no_reports 10.1.0.3 crossing x0 0s\nno_reports 10.1.0.3 uncounted x1 0s\nunconfirmed 10.2.0.2 uncounted x1 0s\nxds 10.1.0.1 uncounted x1 0s")
		leaveBroken(false)
		host.Join(client("brief", "us-east", "10.3.0.5"), "pay", c.version())(true)
		time.Sleep(200 * time.Second)
		leaveXDS(true)
		leaveReports(true)
		time.Sleep(time.Second)
		c.expectGaps(`no_reports 10.3.0.5 uncounted x1 0s
unconfirmed 10.2.0.2 uncounted x1 60s
unconfirmed 10.2.0.2 uncounted x4 140s
xds 10.1.0.1 uncounted x5 200s`, "disconnected 10.1.0.3 crossing x0 200s\ndisconnected 10.1.0.3 uncounted x1 200s")
	})
}

func TestIndexWaitsForReports(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		prompt, stalled := c.startCaller(host, "prompt", ""), c.startCaller(host, "stalled", "")
		await := func(ctx context.Context, reporting ...*accountant) string {
			var reports sync.WaitGroup
			defer reports.Wait()
			reports.Go(func() { runFor(5*time.Second, reporting...) })
			start := time.Now()
			gaps, err := callerledger.AwaitOpenGaps(ctx, c.store, start.UnixMilli(), start.UnixMilli())
			c.must(err)
			return fmt.Sprint(time.Since(start).Truncate(time.Second), " ", summarize(gaps))
		}
		c.equal(await(c.t.Context(), prompt, stalled), "5s ")
		c.equal(await(c.t.Context(), prompt), "20s disconnected shop/stalled uncounted x1 0s")
		ctx, cancel := context.WithTimeout(c.t.Context(), 9*time.Second)
		defer cancel()
		c.equal(await(ctx, prompt), "6s disconnected shop/stalled uncounted x1 20s")
	})
}

func TestCallersThatAnEarlierReleaseStored(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, _ := c.withBoundary()
		a := c.startCaller(host, "a", "")
		time.Sleep(time.Second)
		c.update(func(tx store.Tx) error { // its host took a report, and lost a caller of its own
			a.batch(30)
			now := tx.Now().UnixMilli()
			c.must(store.Save(tx, session.FenceKey("orders/a"), &statev1.Fence{Sequence: a.sequence, LastUsedMs: now}))
			c.must(store.Save(tx, "presence/client/lost", &statev1.Presence{Service: "front", Region: "eu-west", Address: "10.1.0.7", MissingMs: now}))
			c.must(tx.IndexPut("presence/ended", "lost", uint64(now+(24*time.Hour).Milliseconds())))
			return tx.IndexPut("presence/hosts", "old process-old", 0)
		})
		runFor(20*time.Second, a)
		c.equal(summarize(c.openGaps()), "disconnected 10.1.0.7 crossing x1 20s\nearlier_release  crossing x1 30s")
		c.stopped.Store("old", true)
		runFor(time.Minute, a)
		c.expectGaps("", "disconnected 10.1.0.7 crossing x1 80s")
	})
}

func TestManyMissingCallers(t *testing.T) {
	inCluster(t, func(c *cluster) {
		host, crash := c.withBoundary()
		const callers = 2100
		version := c.version()
		for i := range callers {
			host.Join(client(fmt.Sprint(i), "eu-west", "10.1.0.9"), "pay", version)(false)
		}
		time.Sleep(time.Second)
		crash()
		time.Sleep(25 * time.Hour)
		host, _ = c.startHost("h2")
		time.Sleep(6 * time.Second)
		c.expectGaps("", "disconnected  uncounted x2100 90000s")

		request, listed := &donav1.ListMissingCallersRequest{}, map[string]bool{}
		for more := true; more; more = request.PageToken != "" {
			page := c.listMissing(request)
			for _, caller := range page.Callers {
				listed[caller.Id] = true
			}
			request.PageToken = page.NextPageToken
		}
		reply, err := host.Forget(c.t.Context(), "admin", &donav1.ForgetCallersRequest{All: true})
		c.must(err)
		c.equal(fmt.Sprint(len(listed), reply.Total, len(reply.Callers)), "2001 2001 1000")
		recorded := c.recordedGaps()
		for _, gap := range recorded[1:] {
			recorded[0].Merge(gap)
		}
		c.equal(summarize(recorded[:1])+summarize(c.openGaps()), "disconnected  uncounted x2100 90000s")
	})
}

func TestMissingCallerExpiresOnlyWithoutRegions(t *testing.T) {
	for regions, want := range map[bool]string{false: "0", true: "1"} {
		inCluster(t, func(c *cluster) {
			c.threeInstances()
			if regions {
				c.threeRegions()
			}
			host, _ := c.startHost("h1")
			c.startCaller(host, "a", "").leave(true)
			revision := func() (r uint64) {
				c.view(func(tx store.ReadTx) error { r = tx.Revision(); return nil })
				return r
			}
			time.Sleep(time.Hour)
			before := revision()
			time.Sleep(time.Hour)
			c.equal(fmt.Sprint(revision()), fmt.Sprint(before))
			const month = 31 * 24 * time.Hour // too long to sleep, even in virtual time
			c.update(func(tx store.Tx) error {
				key, record := callerledger.Keys("orders/a")[0], new(statev1.Caller)
				_, err := store.Load(tx, key, record)
				c.must(err)
				for _, ms := range []*int64{&record.CreatedMs, &record.StartedMs, &record.HeardMs, &record.LeftMs, &record.Account.ThroughMs} {
					*ms -= month.Milliseconds()
				}
				c.must(session.DeleteFence(tx, "orders/a"))
				return store.Save(tx, key, record)
			})
			time.Sleep(6 * time.Second)
			c.equal(fmt.Sprint(c.listMissing(&donav1.ListMissingCallersRequest{}).Total), want)
		})
	}
}
