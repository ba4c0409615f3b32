package host_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/testwait"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const failureMessage = "expected <b>3</b> favorites\ngot none"

// tested is a host with the service web, whose endpoints only speak the protocol.
type tested struct {
	t          *testing.T
	admin, web *grpc.ClientConn
}

func startTested(t *testing.T, flags map[string]string) (*tested, *running) {
	r := start(t, flags)
	r.waitReady()
	conn := r.dial()
	return &tested{t: t, admin: conn, web: conn}, r
}

// A fakeInstance stays registered until it is stopped.
type fakeInstance struct {
	h    *tested
	beat *donav1.EndpointHeartbeat
	stop func()
}

var lastInstance atomic.Uint64

func (h *tested) register(id, variant string, change ...func(*donav1.EndpointHeartbeat)) *fakeInstance {
	n := lastInstance.Add(1)
	beat := &donav1.EndpointHeartbeat{
		Service: "web", EndpointId: id, Variant: variant, Address: fmt.Sprint("127.0.0.1:", 20000+n), InstanceId: n, HasTests: variant != "v1",
	}
	for _, apply := range change {
		apply(beat)
	}
	stream, err := donav1.NewControlPlaneClient(h.web).RegisterEndpoint(h.t.Context(), grpc.WaitForReady(true))
	check(h.t, err)
	check(h.t, stream.Send(beat))
	_, err = stream.Header()
	check(h.t, err)
	ctx, cancel := context.WithCancel(h.t.Context())
	var beating sync.WaitGroup
	beating.Go(func() {
		for ctx.Err() == nil && stream.Send(beat) == nil {
			time.Sleep(200 * time.Millisecond)
		}
		_, _ = stream.CloseAndRecv() // the host may have stopped
	})
	stop := func() {
		cancel()
		beating.Wait()
	}
	h.t.Cleanup(stop)
	return &fakeInstance{h: h, beat: beat, stop: stop}
}

func (i *fakeInstance) newLease() *donav1.TestLease {
	return &donav1.TestLease{Service: "web", EndpointId: i.beat.EndpointId, InstanceId: i.beat.InstanceId, LeaseId: rand.Text()}
}

func (h *tested) claim(lease *donav1.TestLease) *donav1.TestTask {
	reply, err := donav1.NewReleaseTestsClient(h.web).ClaimTests(h.t.Context(), lease)
	check(h.t, err)
	return reply.Task
}

func (i *fakeInstance) awaitTask() (lease *donav1.TestLease, task *donav1.TestTask) {
	lease = i.newLease()
	testwait.Until(i.h.t, "a task", func() bool {
		task = i.h.claim(lease)
		return task != nil
	})
	return lease, task
}

func (h *tested) renew(lease *donav1.TestLease) error {
	_, err := donav1.NewReleaseTestsClient(h.web).RenewTests(h.t.Context(), lease)
	return err
}

func (h *tested) report(lease *donav1.TestLease, results *donav1.TestResults) error {
	_, err := donav1.NewReleaseTestsClient(h.web).ReportTests(h.t.Context(), &donav1.ReportTestsRequest{Lease: lease, Results: results})
	return err
}

func (h *tested) run(i *fakeInstance, results *donav1.TestResults) {
	lease, _ := i.awaitTask()
	check(h.t, h.report(lease, results))
}

func (h *tested) startRollout(checks ...*donav1.AnalysisQuery) {
	req := &donav1.StartRolloutRequest{Service: "web", StableVariant: "v1", CanaryVariant: "v2", Steps: []uint32{50, 100}, StepSeconds: 600, Analysis: checks}
	_, err := donav1.NewControlPlaneClient(h.admin).StartRollout(h.t.Context(), req)
	check(h.t, err)
}

func (h *tested) control(action donav1.ControlRolloutRequest_Action, differences ...string) (*donav1.RolloutStatus, error) {
	req := &donav1.ControlRolloutRequest{Service: "web", Action: action, Differences: differences}
	return donav1.NewControlPlaneClient(h.admin).ControlRollout(h.t.Context(), req)
}

func (h *tested) status() *donav1.StatusReply {
	reply, err := donav1.NewControlPlaneClient(h.admin).GetStatus(h.t.Context(), &donav1.GetStatusRequest{Service: "web"})
	check(h.t, err)
	return reply
}

// await returns the first status of the rollout that is in a state, and whose summary or reason has some texts.
func (h *tested) await(state donav1.RolloutStatus_State, texts ...string) (st *donav1.RolloutStatus) {
	h.t.Helper()
	testwait.Eventually(h.t, func() error {
		st = h.status().Rollout
		lacks := func(text string) bool { return !strings.Contains(st.Reason+st.Summary.String(), text) }
		if st.GetState() != state || slices.ContainsFunc(texts, lacks) {
			return fmt.Errorf("want %s with %q, got %v", state, texts, st)
		}
		return nil
	})
	return st
}

func (h *tested) requireGated() {
	h.t.Helper()
	for _, w := range h.status().Config.Weights {
		mayServe := w.Standby || w.Weight+w.BasisPoints > 0
		if w.Variant == "v2" && mayServe {
			h.t.Fatalf("the canary can get requests: %v", w)
		}
	}
}

// resultsWith has one test that passes, one that always fails, and some that fail on the new version.
func resultsWith(t *testing.T, regressions int) *donav1.TestResults {
	results, err := releasetests.Collect(func(version releasetests.Version) (releasetests.Run, error) {
		run := releasetests.Run{Requests: 1, Cases: []releasetests.Case{
			{Suite: "Auth", Name: "login", Outcome: donav1.TestCase_OUTCOME_PASSED},
			{Suite: "Auth", Name: "legacy", Outcome: donav1.TestCase_OUTCOME_FAILED},
		}}
		for n := range regressions {
			c := releasetests.Case{Suite: fmt.Sprint("Articles, part ", n%3), Name: fmt.Sprint("case ", n), Outcome: donav1.TestCase_OUTCOME_PASSED}
			if version == releasetests.New {
				c.Outcome, c.Message = donav1.TestCase_OUTCOME_FAILED, failureMessage
			}
			run.Cases = append(run.Cases, c)
		}
		return run, nil
	})
	check(t, err)
	return results
}

// receiveRollback returns the flags of a host that announces rollbacks, and a function that waits for one.
func receiveRollback(t *testing.T) (flags map[string]string, await func() string) {
	var received atomic.Pointer[string]
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		received.Store(new(string(body)))
	}))
	t.Cleanup(receiver.Close)
	dir := t.TempDir()
	file := filepath.Join(dir, "notifications.yaml")
	check(t, os.WriteFile(filepath.Join(dir, "url"), []byte(receiver.URL), 0o600))
	check(t, os.WriteFile(file, []byte("receivers: [{name: ops, format: slack, url: {file: url}, events: [rollout.rollback]}]"), 0o600))
	return map[string]string{"notifications-file": file}, func() string {
		testwait.Until(t, "a notification", func() bool { return received.Load() != nil })
		return *received.Load()
	}
}

const (
	pending     = donav1.RolloutStatus_STATE_PENDING
	progressing = donav1.RolloutStatus_STATE_PROGRESSING
	rolledBack  = donav1.RolloutStatus_STATE_ROLLED_BACK
	accept      = donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE
)

func TestReleaseTestsStopACanaryUntilAccepted(t *testing.T) {
	t.Parallel()
	flags, notified := receiveRollback(t)
	h, r := startTested(t, flags)
	h.register("old", "v1")
	h.startRollout()
	canary := h.register("new", "v2")
	h.requireGated()
	h.startRollout() // still the same request
	h.run(canary, resultsWith(t, 200))

	st := h.await(rolledBack, "200 tests in 3 suites pass on v1 and not on v2; 1 fails on both")
	evidence, actions := st.Summary.Evidence, st.Summary.Actions
	if len(evidence) != 3 || evidence[1].Text != "Articles, part 0 > case 0, and 199 others" {
		t.Fatalf("the evidence is %v", evidence)
	}
	if evidence[2].Text != "expected <b>3</b> favorites got none" || st.Tests.Message != failureMessage {
		t.Errorf("the message is %q, and %q", evidence[2].Text, st.Tests.Message)
	}
	if actions[1].Command != "dona rollout accept web --variant v2" || st.StepStartedUnix != 0 {
		t.Errorf("got %v", st)
	}

	if body := notified(); !strings.Contains(body, "case 0") || strings.Contains(body, "favorites") {
		t.Errorf("the notification lacks the regression, or has the message: %s", body)
	}

	_, err := h.control(accept, "check:tests:Articles")
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "no such test or suite") {
		t.Errorf("accepting a name that no test has: %v", err)
	}
	st, err = h.control(accept, "check:tests:Articles, part 0", "check:tests:Articles, part 1 > case 1")
	if err != nil || len(st.Differences) != 200-67-1 {
		t.Errorf("a suite and a test leave %d differences: %v", len(st.GetDifferences()), err)
	}
	if got := st.GetTests().GetAccepted(); len(got) != 34+1 || got[1] != "Articles, part 1 > case 1" {
		t.Errorf("of the first 100 tests, these are accepted: %q", got)
	}
	_, err = h.control(accept)
	check(t, err)
	h.startRollout()
	h.run(canary, resultsWith(t, 200))
	h.await(progressing, "accepted all 200 differences")

	audited, err := donav1.NewControlPlaneClient(h.admin).GetAttestation(t.Context(), &donav1.AttestationRequest{Service: "web", Nonce: "n"})
	check(t, err)
	check(t, r.stop())
	log := string(audited.ReportJson)
	if !strings.Contains(log, "tests.start") || strings.Contains(log+r.log.String(), "favorites") {
		t.Error("the audit log lacks the run, or a log has the message")
	}
}

// An instance of the previous release makes no second round for a test that did not run on stable.
func TestReleaseTestsAreEvaluatedByTheRunsThatWereMade(t *testing.T) {
	t.Parallel()
	const absent, passed, failed = donav1.TestCase_OUTCOME_UNSPECIFIED, donav1.TestCase_OUTCOME_PASSED, donav1.TestCase_OUTCOME_FAILED
	results := &donav1.TestResults{Runs: []*donav1.TestRun{{Requests: 1}, {Requests: 1, ExitCode: 1}}, Tests: []*donav1.TestCase{
		{Name: "is up", Outcomes: []donav1.TestCase_Outcome{passed, passed}},
		{Name: "adds, and deletes", Outcomes: []donav1.TestCase_Outcome{absent, failed}},
	}}
	h, _ := startTested(t, nil)
	h.register("old", "v1")
	h.startRollout()
	canary := h.register("new", "v2")
	h.run(canary, results)
	h.await(rolledBack, "1 test fails on v2 and did not run on v1 (adds, and deletes)")
	_, err := h.control(accept)
	check(t, err)
	h.startRollout()
	h.run(canary, results)
	st := h.await(progressing, "accepted check:tests:adds, and deletes")
	if got := st.Tests.Accepted; !slices.Equal(got, []string{"adds, and deletes"}) {
		t.Errorf("the accepted tests are %q", got)
	}
}

func TestReleaseTestsRunOnOneOfThreeInstances(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	automatic := func(beat *donav1.EndpointHeartbeat) { beat.AutoRollout = true }
	first := h.register("old", "v1", automatic, func(beat *donav1.EndpointHeartbeat) { beat.HasTests = true })
	if task := h.claim(first.newLease()); task != nil {
		t.Fatalf("the first version got %v", task)
	}
	var leases []*donav1.TestLease
	for _, id := range []string{"a", "b", "c"} {
		leases = append(leases, h.register(id, "v2", automatic).newLease())
	}
	h.await(pending, "to run them")
	if task := h.claim(first.newLease()); task != nil {
		t.Fatalf("stable got %v", task)
	}
	tasks := make([]*donav1.TestTask, len(leases))
	granted := func(task *donav1.TestTask) bool { return task != nil }
	testwait.Until(t, "a task", func() bool {
		var claims sync.WaitGroup
		for i, lease := range leases {
			claims.Go(func() { tasks[i] = h.claim(lease) })
		}
		claims.Wait()
		return slices.ContainsFunc(tasks, granted)
	})
	winner := slices.IndexFunc(tasks, granted)
	if slices.ContainsFunc(tasks[winner+1:], granted) || tasks[winner].Stable.Address != first.beat.Address {
		t.Fatalf("the tasks are %v", tasks)
	}
	if again := h.claim(leases[winner]); !proto.Equal(again, tasks[winner]) {
		t.Errorf("a repeated claim got %v", again)
	}
	if err := h.report(leases[(winner+1)%3], resultsWith(t, 0)); status.Code(err) != codes.Aborted {
		t.Errorf("a report without the lease: %v", err)
	}
	h.await(pending, "running on endpoint "+leases[winner].EndpointId)
	h.requireGated()
	check(t, h.report(leases[winner], resultsWith(t, 0)))
	check(t, h.report(leases[winner], resultsWith(t, 5))) // ignored
	h.await(progressing, "1 test passes on v1 and v2; 1 fails on both")
}

func TestReleaseTestsWithoutAReportWaitForARestart(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	h.register("old", "v1")
	h.startRollout()
	canary, other := h.register("a", "v2"), h.register("b", "v2")
	crashed := &donav1.TestResults{Runs: []*donav1.TestRun{{Problem: donav1.TestRun_PROBLEM_NO_REPORT, ExitCode: 127}}, Message: "pytest: not found"}
	for range releasetests.MaxAttempts - 1 {
		h.run(canary, crashed)
		got := h.await(pending, "no report for v1 (exit code 127)", "To continue, correct that and restart v2, or skip").Summary
		if got.Evidence[1].Text != crashed.Message {
			t.Errorf("the summary is %v", got)
		}
		if task := h.claim(other.newLease()); task != nil {
			t.Fatal("another instance repeats the same command")
		}
		canary.stop()
		canary = h.register("a", "v2")
	}
	h.run(canary, crashed)
	h.await(pending, "abort the rollout and release v2 again")
	if task := h.claim(h.register("c", "v2").newLease()); task != nil {
		t.Fatal("the tests run a fourth time")
	}
	h.requireGated()
	_, err := h.control(donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP)
	check(t, err)
	h.await(progressing)
}

func TestReleaseTestsIgnoreARunThatLostStable(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	stable := h.register("old", "v1")
	h.startRollout()
	canary := h.register("new", "v2")
	lease, _ := canary.awaitTask()
	stable.stop()
	if err := h.report(lease, resultsWith(t, 0)); status.Code(err) != codes.Aborted {
		t.Fatalf("got %v", err)
	}
	h.await(pending, "v1 has no healthy endpoint that the tests may call")
	h.requireGated()
	h.register("old", "v1")
	h.run(canary, resultsWith(t, 1))
	st := h.await(rolledBack, "1 test passes on v1 and not on v2")
	if actions := st.Summary.Actions; len(actions) != 2 || actions[1].Command != "dona rollout accept web --variant v2" {
		t.Errorf("the actions are %v", actions)
	}
}

func TestAcceptStoresNothingIfACheckIsUnknown(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	h.register("old", "v1")
	h.startRollout()
	_, err := h.control(accept, "check:tests:Auth", "check:smoke:cart")
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "no such check") {
		t.Errorf("got %v", err)
	}
	if got := h.status().Rollout.Accepted; len(got) > 0 {
		t.Errorf("%q are accepted", got)
	}
	_, err = h.control(accept, "check:tests:Auth") // the canary may bring tests
	check(t, err)
}

func TestReleaseTestsStayInsideTheBoundary(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	for _, name := range []string{"eu", "us"} {
		_, err := donav1.NewRegionsClient(h.admin).SetRegion(t.Context(), &donav1.SetRegionRequest{Name: name, Boundary: new(name)})
		check(t, err)
	}
	in := func(region string) func(*donav1.EndpointHeartbeat) {
		return func(beat *donav1.EndpointHeartbeat) { beat.Region = region }
	}
	h.register("old-1", "v1", in("us"))
	h.startRollout()
	canary := h.register("new", "v2", in("eu"))
	h.await(pending, "v1 has no healthy endpoint that the tests may call")
	inside := h.register("old-2", "v1", in("eu"))
	if _, task := canary.awaitTask(); task.Stable.Address != inside.beat.Address {
		t.Errorf("got %v", task)
	}
}

func TestReleaseTestsPrecedeACheckWithTheirName(t *testing.T) {
	t.Parallel()
	h, _ := startTested(t, nil)
	h.register("old", "v1")
	h.startRollout(&donav1.AnalysisQuery{
		Name: "tests", PrometheusUrl: "http://" + unusedAddress(t), Query: "up", When: donav1.AnalysisQuery_WHEN_BEFORE_TRAFFIC,
	})
	lease, _ := h.register("new", "v2").awaitTask()
	h.await(pending, "tests (not measured yet); dona-tests (running on endpoint new)")
	check(t, h.report(lease, resultsWith(t, 1)))
	if st := h.await(rolledBack, "failed its tests"); !strings.HasPrefix(st.Differences[0], "check:dona-tests:") {
		t.Errorf("the differences are %v", st.Differences)
	}
}

func TestReleaseTestsGetTheIdentityOfARehearsal(t *testing.T) {
	t.Parallel()
	r := startRehearsed(t)
	h := &tested{t: t, admin: r.admin, web: r.web}
	mtls := func(beat *donav1.EndpointHeartbeat) { beat.Mtls = true }
	h.register("old", "v1", mtls)
	h.startRollout()
	_, task := h.register("new", "v2", mtls).awaitTask()
	svid, err := x509svid.Parse(task.Identity.GetCertificatePem(), task.Identity.GetKeyPem())
	check(t, err)
	if svid.ID.Path() != "/rehearsal/web" || !task.Stable.Mtls || !task.Canary.Mtls {
		t.Errorf("got %s for %v and %v", svid.ID, task.Stable, task.Canary)
	}
	check(t, r.stop())
	if strings.Contains(r.storedText()+r.log.String(), "PRIVATE KEY") {
		t.Error("the key is in the store or the log")
	}
}

func TestReleaseTestsOutlastAHostAndAnInstance(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	h, r := startTested(t, nil)
	stable := h.register("old", "v1")
	h.startRollout()
	first := h.register("a", "v2")
	lease, _ := first.awaitTask()
	check(t, r.stop())

	h, _ = startTested(t, map[string]string{"data-dir": r.dir})
	again := func(i *fakeInstance) *fakeInstance {
		return h.register("", "", func(beat *donav1.EndpointHeartbeat) {
			proto.Reset(beat)
			proto.Merge(beat, i.beat)
		})
	}
	again(stable)
	first = again(first)
	check(t, h.renew(lease))
	second := h.register("b", "v2")
	if task := h.claim(second.newLease()); task != nil {
		t.Fatal("the restarted host has granted a second lease")
	}
	first.stop()
	successor, _ := second.awaitTask()
	for _, err := range []error{h.renew(lease), h.report(lease, resultsWith(t, 3))} {
		if status.Code(err) != codes.Aborted {
			t.Errorf("a lost lease got %v", err)
		}
	}
	h.await(pending, "running on endpoint b, attempt 2 of 3")
	check(t, h.report(successor, resultsWith(t, 0)))
	h.await(progressing)
}
