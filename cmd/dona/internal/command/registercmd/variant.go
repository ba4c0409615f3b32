package registercmd

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// rejectedRetry is the wait after a host has rejected the watch. A renewed certificate can fix that.
const rejectedRetry = 10 * time.Second

// expiredRetry is the wait after the connection's certificate has expired.
const expiredRetry = time.Second

// followVariant calls onStatus with each status of the endpoint's variant, until it returns true
// or ctx is done. It outlasts every failure of the hosts.
func followVariant(ctx context.Context, a *cliapp.App, w *workload.Workload, e dona.OwnEndpoint, onStatus func(*donav1.VariantStatus) (done bool)) {
	for logged := codes.OK; ; {
		c, err := a.Dial(ctx, cliapp.TransportCredentials(w.Identity))
		if err == nil {
			err = c.FollowVariant(e.Service, e.Variant, onStatus)
			c.Close()
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		wait := rejectedRetry
		if protocol.ReasonOf(err) == protocol.StaleCertificate { // the next connection has the renewed one
			wait = expiredRetry
		} else if code := status.Code(err); code != logged {
			logged = code
			w.Log.Warn("cannot watch the variant; the application keeps running", "error", err)
		}
		if backoff.Sleep(ctx, wait) != nil {
			return
		}
	}
}

// progress returns a function that logs a variant's progress. When the variant is no longer
// required, it calls stop with the result of dona run.
func progress(log *slog.Logger, rehearse bool, stop context.CancelCauseFunc) func(*donav1.VariantStatus) bool {
	var printed render.Printed
	var warnings render.Warned
	warnNoRehearsal := sync.OnceFunc(func() {
		log.Warn("the rollout runs without a rehearsal despite --rehearse; check the service's rehearse setting")
	})
	return func(v *donav1.VariantStatus) bool {
		if v.GetState() == donav1.VariantStatus_STATE_UNKNOWN {
			return false
		}
		if line, mark := render.VariantLine(v); printed.Add(mark) {
			log.Info(line)
		}
		for _, warning := range warnings.Add(render.CurrentRollout(v)) {
			log.Warn(warning)
		}
		if rehearse && lacksRehearsal(v) {
			warnNoRehearsal()
		}
		if v.GetStop() {
			stop(verdict(v))
		}
		return v.GetStop()
	}
}

// lacksRehearsal reports whether a variant's automatic rollout is running without that check.
func lacksRehearsal(v *donav1.VariantStatus) bool {
	isRehearsal := func(result *donav1.AnalysisResult) bool { return result.GetName() == rehearse.CheckName }
	rollingOut := v.GetAutomatic() && v.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT
	return rollingOut && !slices.ContainsFunc(v.GetRollout().GetAnalysis(), isRehearsal)
}

func verdict(v *donav1.VariantStatus) *cliapp.Error {
	exit, what := cliapp.ExitOK, "is retired"
	if render.Rejected(v) {
		exit, what = cliapp.ExitRolledBack, "was rolled back"
	}
	if v.GetOutcome() == donav1.VariantStatus_OUTCOME_ABORTED {
		what = "was aborted"
	}
	return &cliapp.Error{Exit: exit, Kind: "ROLLED_BACK", Message: fmt.Sprintf("%s: %s %s; %s", v.GetService(), v.GetVariant(), what, render.GoBack(v))}
}
