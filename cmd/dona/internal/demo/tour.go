package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const (
	flagPercent = 25

	evenStrategy   = "round-robin"
	tourStrategy   = "priority"
	strategyConfig = `{"tiers": [["` + usRegion + `"]]}`
	tourProbe      = "http"
	probeConfig    = `{"path": "` + healthPath + `", "allow": ["loopback"]}`
)

func (t *tour) acts() []act {
	return []act{
		t.openShop, t.callServices, pythonService{tour: t}.play, t.setFlag, t.chooseStrategy, t.failHealthCheck, t.dropAnalysis,
		t.releaseBad, t.releaseGood, t.loseRegion, t.rotateProxies, t.audit,
	}
}

func (t *tour) openShop(ctx context.Context) error {
	t.story.line(t.story.style.Bold("Dodona tour") + ": a control plane (the host) decides where each request goes, and plugins extend it.")
	t.story.line("Everything runs on this machine. Each line marked ok is measured, mostly by the servers themselves.")
	t.story.chapter("1. Services in two regions call each other with mTLS, in Go and in Python")
	if err := t.startSecuredHost(ctx); err != nil {
		return err
	}
	if err := t.defineRegions(ctx); err != nil {
		return err
	}
	for _, name := range append([]string{edge}, chain...) {
		if err := t.enroll(ctx, name, "--service "+name); err != nil {
			return err
		}
	}
	// payments is its own consumer, because it evaluates its flags.
	if err := t.configure(ctx, "share set "+payments+" --consumer "+service+","+payments); err != nil {
		return err
	}
	for _, name := range slices.Backward(chain) {
		if err := t.deploy(name, original); err != nil {
			return err
		}
	}
	if err := t.dialEdges(ctx); err != nil {
		return err
	}
	for _, name := range chain {
		if err := t.awaitEndpoints(ctx, name, original, len(regions)); err != nil {
			return err
		}
	}
	t.story.tell("an order goes %s -> %s -> %s; each uses the Go SDK, and runs in %s and %s", front, service, payments, euRegion, usRegion)
	return backoff.Sleep(ctx, time.Until(t.auditFrom)) // every order must be in the audited period
}

func (t *tour) callServices(ctx context.Context) error {
	b, err := t.orderBatch(ctx, regions...)
	if err != nil {
		return err
	}
	t.story.check(everyHopVerified(b))

	source, err := svidfile.Open(t.path("id-"+front), svidfile.Options{})
	if err != nil {
		return err
	}
	defer source.Close()
	direct := &http.Transport{
		DisableKeepAlives: true,
		TLSClientConfig:   tlsconfig.MTLSClientConfig(source, source, tlsconfig.AuthorizeMemberOf(source.ID().TrustDomain())),
	}
	address := t.instanceOf(payments, usRegion).Address
	plaintext, _, plaintextErr := postOrder(ctx, direct, "http://"+address, usRegion)
	wrongIdentity, _, identityErr := postOrder(ctx, direct, "https://"+address, usRegion)
	if err := errors.Join(plaintextErr, identityErr); err != nil {
		return fmt.Errorf("call %s directly: %w", payments, err)
	}
	t.story.check(othersDenied(plaintext, wrongIdentity))
	return nil
}

func (t *tour) instanceOf(name, region string) *instance {
	return t.running(where{service: name, region: region})[0]
}

func (t *tour) setFlag(ctx context.Context) error {
	t.story.chapter("2. A feature flag reaches some users at the last hop")
	if err := t.show(ctx, fmt.Sprintf("flag set %s %s --type bool --default false --percent %d", payments, tourFlag, flagPercent)); err != nil {
		return err
	}
	_, err := t.awaitStatus(ctx, payments, "the flag", func(r *donav1.StatusReply) error {
		return need(len(r.GetConfig().GetFlags()) > 0, "the configuration has no flag")
	})
	if err != nil {
		return err
	}
	eu, err := t.orderBatch(ctx, euRegion)
	if err != nil {
		return err
	}
	us, err := t.orderBatch(ctx, usRegion)
	if err != nil {
		return err
	}
	t.story.check(flagReachedSome(eu, us))
	return nil
}

// need returns an error unless ok is true.
func need(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// chooseStrategy makes every service prefer the US, which the boundary must overrule for EU callers.
func (t *tour) chooseStrategy(ctx context.Context) error {
	t.story.chapter("3. Plugins balance the load, check health and evaluate releases, each in its own process")
	// By default, the US orders would already stay in the US.
	if err := t.setStrategy(ctx, payments, evenStrategy, "{}"); err != nil {
		return err
	}
	before, err := t.orderBatch(ctx, usRegion)
	if err != nil {
		return err
	}
	t.story.tell("$ dona policy set SERVICE --strategy %s --strategy-config '%s'", tourStrategy, strategyConfig)
	for _, name := range chain {
		if err := t.setStrategy(ctx, name, tourStrategy, strategyConfig); err != nil {
			return err
		}
	}
	b, err := t.orderBatch(ctx, usRegion)
	if err == nil {
		t.story.check(strategyApplied(before, b))
	}
	return err
}

func (t *tour) setStrategy(ctx context.Context, name, strategy, config string) error {
	if _, err := t.dona(ctx, "policy set "+name+" --strategy "+strategy+" --strategy-config", config); err != nil {
		return err
	}
	_, err := t.awaitStatus(ctx, name, "the plan of "+name, func(r *donav1.StatusReply) error {
		return need(r.GetConfig().GetPlan().GetStrategy() == strategy, "it has another plan: %s", r.GetPlanNote())
	})
	return err
}

func (t *tour) failHealthCheck(ctx context.Context) error {
	if _, err := t.dona(ctx, "policy set "+payments+" --probe "+tourProbe+" --probe-config", probeConfig); err != nil {
		return err
	}
	failing := t.instanceOf(payments, usRegion)
	if err := os.WriteFile(failing.FaultFile, nil, 0o600); err != nil {
		return err
	}
	t.story.tell("the %s probe checks %s of %s, which starts to return 503 in %s", tourProbe, healthPath, payments, usRegion)
	if err := t.awaitEndpoints(ctx, payments, original, 1); err != nil {
		return err
	}
	b, err := t.orderBatch(ctx, usRegion)
	if err != nil {
		return err
	}
	t.story.check(probeEjected(b))
	if err := os.Remove(failing.FaultFile); err != nil {
		return err
	}
	return t.awaitEndpoints(ctx, payments, original, len(regions))
}

// dropAnalysis also pins the file, because a host with mTLS runs no other.
func (t *tour) dropAnalysis(ctx context.Context) error {
	if err := copyProgram(t.options.Self, t.path("host", "plugins", ordersPlugin)); err != nil {
		return fmt.Errorf("copy the plugin: %w", err)
	}
	t.story.tell("%s, the shop's own analysis, is dropped into the running host's directory, and pinned:", ordersPlugin)
	if err := t.show(ctx, "plugin install --lock --plugin-dir host/plugins host/plugins/"+ordersPlugin); err != nil {
		return err
	}
	var analysis *donav1.PluginStatus
	err := t.await(ctx, "the host to find the plugin", func(ctx context.Context) (err error) {
		analysis, err = t.plugin(ctx, "analysis", ordersPlugin)
		return err
	})
	if err != nil {
		return err
	}
	// The host starts a plugin when a setting first uses it.
	if err := t.applySteps(ctx, percents(), stepTime, ordersQuery); err != nil {
		return err
	}
	var strategy, probe *donav1.PluginStatus
	err = t.await(ctx, "the plugins to run", func(ctx context.Context) error {
		var errs [3]error
		strategy, errs[0] = t.plugin(ctx, "strategy", tourStrategy)
		probe, errs[1] = t.plugin(ctx, "probe", tourProbe)
		analysis, errs[2] = t.plugin(ctx, "analysis", ordersPlugin)
		return errors.Join(errors.Join(errs[:]...), need(analysis.GetState() == "ready", "%s is %s %s", ordersPlugin, analysis.GetState(), analysis.GetReason()))
	})
	if err == nil {
		t.story.check(ownProcesses(t.host.PID(), strategy, probe, analysis))
	}
	return err
}

func (t *tour) releaseBad(ctx context.Context) error {
	t.story.chapter("4. A bad canary is rolled back, and a good one is promoted")
	t.story.tell("%s %s starts with %d%% of the users; it returns 200, but loses their orders", service, losesOrders, steps[0])
	reply, during, after, err := t.releaseUnderTraffic(ctx, losesOrders)
	if err != nil {
		return err
	}
	t.story.check(stoppedByPlugin(reply))
	t.story.check(canaryContained(during, after))
	return t.retire(ctx, where{service: service, variant: losesOrders})
}

func (t *tour) releaseGood(ctx context.Context) error {
	t.story.tell("%s %s has the fix, and goes through %s", service, keepsOrders, percents())
	reply, during, after, err := t.releaseUnderTraffic(ctx, keepsOrders)
	if err != nil {
		return err
	}
	passed := passedByPlugin(reply)
	if !passed.OK {
		t.story.quote(reply.GetRollout().GetReason())
	}
	t.story.check(passed)
	t.story.check(canaryServesAll(during, after))
	return t.retire(ctx, where{service: service, variant: original})
}

// releaseUnderTraffic starts a variant of checkout, and places orders until its rollout ends. It
// returns the verdict, those orders, and a batch after the verdict.
func (t *tour) releaseUnderTraffic(ctx context.Context, variant string) (reply *donav1.StatusReply, during, after batch, err error) {
	if err := t.deploy(service, variant); err != nil {
		return nil, during, after, err
	}
	if err := t.awaitEndpoints(ctx, service, variant, len(regions)); err != nil {
		return nil, during, after, err
	}
	before, err := t.measure(ctx)
	if err != nil {
		return nil, during, after, err
	}
	reply, err = t.awaitStatus(ctx, service, "the verdict on "+variant, func(r *donav1.StatusReply) error {
		st := r.GetRollout()
		if st.GetCanaryVariant() == variant && render.Ended(st.GetState()) {
			return nil
		}
		for n := range 10 {
			during.note(t.order(ctx, regions[n%len(regions)], during.sent))
		}
		return fmt.Errorf("%s is %s: %s", st.GetCanaryVariant(), render.State(st.GetState()), st.GetReason())
	})
	if err != nil {
		return nil, during, after, err
	}
	now, err := t.measure(ctx)
	if err != nil {
		return nil, during, after, err
	}
	during.measurement = now.since(before)
	after, err = t.orderBatch(ctx, regions...)
	return reply, during, after, err
}

func (t *tour) loseRegion(ctx context.Context) error {
	t.story.chapter("5. The EU loses " + payments + ", and no request leaves the EU")
	if err := t.retire(ctx, where{service: payments, region: euRegion}); err != nil {
		return err
	}
	t.story.tell("%s in %s is stopped; its only other instance is outside the boundary %s", payments, euRegion, boundary)
	if err := t.awaitEndpoints(ctx, payments, original, 1); err != nil {
		return err
	}
	eu, err := t.orderBatch(ctx, euRegion)
	if err != nil {
		return err
	}
	t.story.check(failedInside(eu))
	us, err := t.orderBatch(ctx, usRegion)
	if err != nil {
		return err
	}
	t.story.check(servedOutside(us))
	all, err := t.measure(ctx)
	if err == nil {
		t.story.check(nothingLeft(all))
	}
	return err
}
