package testrun

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

var errNotRenewed = fmt.Errorf("no host has renewed the lease for %s", releasetests.StopAfter)

// Hosts are the calls of the service ReleaseTests for one registered endpoint.
type Hosts interface {
	Claim(ctx context.Context, leaseID string) (*donav1.TestTask, error)
	Renew(ctx context.Context, leaseID string) error
	Report(ctx context.Context, leaseID string, results *donav1.TestResults) error
}

// An Instance runs the tests of its own version whenever a host leases them to it.
type Instance struct {
	Runner  *Runner
	Service string
	IsDue   func() bool // the version's rollout is pending
}

// Serve returns once ctx has ended and the command has stopped.
func (in *Instance) Serve(ctx context.Context, hosts Hosts) {
	leaseID, logged := rand.Text(), codes.OK
	for backoff.Sleep(ctx, releasetests.ClaimEvery) == nil {
		if !in.IsDue() {
			continue
		}
		asked := time.Now()
		task, err := hosts.Claim(ctx, leaseID)
		if code := status.Code(err); err != nil && code != logged && ctx.Err() == nil {
			logged = code
			in.Runner.Log.Warn("cannot ask a host whether to run the tests", "error", err)
		}
		if task == nil {
			continue
		}
		if err := in.hold(ctx, lease{hosts, leaseID}, asked, task); err != nil {
			in.Runner.Log.Warn("the tests have no result", "reason", err)
		}
		leaseID = rand.Text()
	}
}

// hold runs the tests and reports their results, unless the lease is lost first.
func (in *Instance) hold(ctx context.Context, l lease, since time.Time, task *donav1.TestTask) error {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	renewing.Go(func() { cancel(l.keep(ctx, since)) })

	results, err := in.run(ctx, task)
	if err != nil {
		return err
	}
	in.logResults(results, task)
	return l.report(ctx, results)
}

func (in *Instance) run(ctx context.Context, task *donav1.TestTask) (*donav1.TestResults, error) {
	before, after, err := targetsOf(in.Service, task)
	if err != nil {
		return releasetests.Collect(func(releasetests.Version) (releasetests.Run, error) {
			return releasetests.Run{Problem: donav1.TestRun_PROBLEM_UNREACHABLE, ExitCode: -1, Message: err.Error()}, nil
		})
	}
	outcome, err := in.Runner.Compare(ctx, before, after)
	if len(outcome.Elsewhere) > 0 {
		in.Runner.Log.Warn("the tests were redirected to other sites, where they test neither version", "hosts", strings.Join(outcome.Elsewhere, ", "))
	}
	return outcome.Results, err
}

func (in *Instance) logResults(results *donav1.TestResults, task *donav1.TestTask) {
	evaluation := releasetests.Evaluate(results, task.GetStable().GetVariant(), task.GetCanary().GetVariant())
	attributes := []any{"result", evaluation.Detail}
	if evaluation.Verdict == donav1.Verdict_VERDICT_MISSING && results.Message != "" {
		attributes = append(attributes, "output", results.Message)
	}
	in.Runner.Log.Info("the tests have finished", attributes...)
}

// targetsOf returns targets that connect only to the two endpoints that the host has chosen.
func targetsOf(service string, task *donav1.TestTask) (before, after Target, err error) {
	id := task.GetIdentity()
	access := &pluginv1.Rehearsal{Identity: &pluginv1.RehearsalIdentity{
		CertificatePem: id.GetCertificatePem(), KeyPem: id.GetKeyPem(), BundlePem: id.GetBundlePem(), Error: id.GetError(),
	}}
	for _, t := range []*donav1.TestTarget{task.GetStable(), task.GetCanary()} {
		if t.GetMtls() {
			access.MtlsAddresses = append(access.MtlsAddresses, t.GetAddress())
		}
	}
	dial, err := fetch.WithMTLS((&net.Dialer{}).DialContext, service, access)
	if err != nil {
		return before, after, err
	}
	var site *url.URL
	if task.GetSite() != "" {
		if site, err = url.Parse(task.GetSite()); err != nil {
			return before, after, fmt.Errorf("the site's URL is invalid: %w", err)
		}
	}
	target := func(t *donav1.TestTarget) Target {
		origin := &url.URL{Scheme: "http", Host: t.GetAddress()}
		return Target{Name: t.GetVariant(), Address: t.GetAddress(), Transport: fetch.NewTransport(dial), Site: site, Origin: origin, MTLS: t.GetMtls()}
	}
	return target(task.GetStable()), target(task.GetCanary()), nil
}

// A lease is the right to run the tests.
type lease struct {
	hosts Hosts
	id    string
}

// keep renews a lease, and returns why it can no longer be relied on. A renewal counts from the time
// at which it was sent.
func (l lease) keep(ctx context.Context, renewed time.Time) error {
	for wait := releasetests.RenewEvery; ; {
		valid, cancel := context.WithDeadlineCause(ctx, renewed.Add(releasetests.StopAfter), errNotRenewed)
		err := backoff.Sleep(valid, wait)
		sent := time.Now()
		if err == nil {
			err = l.hosts.Renew(valid, l.id)
		}
		ended := context.Cause(valid)
		cancel()
		switch {
		case err == nil:
			renewed, wait = sent, releasetests.RenewEvery
		case ended != nil:
			return ended
		case status.Code(err) == codes.Aborted:
			return errors.New(status.Convert(err).Message())
		default:
			wait = time.Second
		}
	}
}

// report repeats the call while the lease lasts.
func (l lease) report(ctx context.Context, results *donav1.TestResults) error {
	for {
		err := l.hosts.Report(ctx, l.id, results)
		switch status.Code(err) {
		case codes.OK:
			return nil
		case codes.Aborted, codes.InvalidArgument, codes.PermissionDenied:
			return errors.New(status.Convert(err).Message())
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return context.Cause(ctx)
		}
	}
}
