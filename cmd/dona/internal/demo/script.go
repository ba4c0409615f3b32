package demo

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"time"

	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/process/spawn"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The website's versions, in the order of their release.
const (
	original    = "v1"
	brokenPage  = "v2"
	brokenSave  = "v3"
	repaired    = "v4"
	interactive = "v5" // only with --ui
)

const (
	stepTime = 4 * time.Second
	// pluginDowntime delays the restart of the killed plugin until its last result has expired.
	pluginDowntime = 9 * time.Second
	// outageRequests is how many requests the visitors send before the killed host is restarted.
	outageRequests = 100
)

var steps = []uint32{10, 50, 100}

// facts are the observations around the two kills.
type facts struct {
	killed, reborn int // pids of the analysis plugin
	killedAt       time.Time
	before, after  *donav1.StatusReply // around the host's restart
	alone          int                 // requests served while no host ran
}

// An act is one part of a demo.
type act func(context.Context) error

// play runs the acts, and stops after the first one with an error or a false claim.
func (s *stage) play(ctx context.Context) error {
	s.plugins = map[int]string{}
	acts := []act{s.opening, s.releaseBrokenPage, s.releaseBrokenSave, s.releaseRepaired, s.hostRestart, s.attestation, s.checkServed}
	if s.options.Plugin {
		acts = s.pluginActs()
	}
	if s.options.Tour {
		t := &tour{stage: s}
		defer t.closeClients()
		acts = t.acts()
	}
	for _, act := range acts {
		err := act(ctx)
		if err != nil || len(s.story.failed) > 0 {
			return err
		}
	}
	return nil
}

func (s *stage) checkServed(context.Context) error {
	s.story.check(served(s.traffic.totals(), s.rollbackApplied))
	return nil
}

// opening starts the host, the proxy, the first version and the visitors.
func (s *stage) opening(ctx context.Context) (err error) {
	if s.options.Plugin {
		s.story.line(s.story.style.Bold("Dodona plugin demo") + `: a small shop on "dona-host --dev", and a check that only its owners could write.`)
	} else {
		s.story.line(s.story.style.Bold("Dodona demo") + `: a small shop behind "dona proxy", released with "dona run --rehearse".`)
		s.story.line(fmt.Sprintf("No thresholds are set. Only the timing is changed: a rollout has %d steps of %.0f s.", len(steps), stepTime.Seconds()))
	}
	if s.ports, err = freePorts(); err != nil {
		return err
	}
	if err := s.connect(insecure.NewCredentials()); err != nil {
		return err
	}
	if err := s.startHost(ctx); err != nil {
		return err
	}
	if s.options.UI {
		s.story.tell("watch the demo at %s", s.consoleURL())
	}
	if err := s.applySteps(ctx, percents(), stepTime); err != nil {
		return err
	}
	watch, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.stopWatch = stop
	s.background.Go(func() { s.seen.watch(watch, s.control) })

	s.proxy, err = s.startDona("proxy", "proxy", "--listen", s.ports.proxy, "--service", service)
	if err != nil {
		return err
	}
	if err := s.startVersion(original, ""); err != nil {
		return err
	}
	s.traffic = newTraffic("http://" + s.ports.proxy)
	_, err = s.until(ctx, "the website", func(r *donav1.StatusReply) bool {
		return endpointsOf(r, original) > 0 && s.traffic.send(ctx, nil, "/").status == http.StatusOK
	})
	if err != nil {
		return err
	}
	sending, stopTraffic := context.WithCancel(context.WithoutCancel(ctx))
	s.stopTraffic = stopTraffic
	s.background.Go(func() { s.traffic.run(sending) })
	s.story.tell("%s serves %s; simulated visitors open its page and save a cart", original, s.traffic.url)
	return nil
}

func (s *stage) releaseBrokenPage(ctx context.Context) error {
	s.story.chapter("1. The build of " + brokenPage + " lacks its script")
	before := s.traffic.totals()
	if err := s.startVersion(brokenPage, scriptPath); err != nil {
		return err
	}
	s.story.tell("the host rehearses: it requests the same pages from both versions, and retries if they differ")
	reply, err := s.awaitVerdict(ctx, brokenPage)
	if err != nil {
		return err
	}
	s.story.check(stoppedByRehearsal(reply, before, s.traffic.totals()))
	return nil
}

func (s *stage) releaseBrokenSave(ctx context.Context) error {
	s.story.chapter("2. The pages of " + brokenSave + " work, but saving fails")
	before := s.traffic.totals()
	if err := s.startVersion(brokenSave, savePath); err != nil {
		return err
	}
	if _, err := s.awaitStep(ctx, brokenSave, 0); err != nil {
		return err
	}
	reply, err := s.awaitVerdict(ctx, brokenSave)
	if err != nil {
		return err
	}
	_, err = s.until(ctx, "the proxy to apply the verdict", func(r *donav1.StatusReply) bool {
		return r != reply && proxyIsCurrent(r)
	})
	if err != nil {
		return err
	}
	s.rollbackApplied = time.Now()
	s.story.check(stoppedByVisitors(reply, before, s.traffic.totals()))
	return nil
}

// releaseRepaired also kills the plugin that compares the versions, in the second step.
func (s *stage) releaseRepaired(ctx context.Context) error {
	s.story.chapter("3. " + repaired + " works, and a plugin crashes during its rollout")
	if err := s.startVersion(repaired, ""); err != nil {
		return err
	}
	reached, err := s.awaitStep(ctx, repaired, 1)
	if err != nil {
		return err
	}
	if reached {
		if err := s.killPlugin(ctx); err != nil {
			return err
		}
	}
	reply, err := s.awaitVerdict(ctx, repaired)
	if err != nil {
		return err
	}
	p, err := s.plugin(ctx, "analysis", comparegate.Provider)
	if err != nil {
		return err
	}
	s.facts.reborn = int(p.GetPid())
	seen := s.seen.of(reply.GetRollout().GetId())
	if reached {
		s.story.check(held(seen, &s.facts))
	}
	s.story.check(promoted(seen))
	return nil
}

// awaitStep waits until a version's rollout reaches a step. It returns false if the rollout ends first.
func (s *stage) awaitStep(ctx context.Context, variant string, index uint32) (bool, error) {
	reply, err := s.until(ctx, variant+" to get visitors", func(r *donav1.StatusReply) bool {
		st := r.GetRollout()
		reached := st.GetState() == donav1.RolloutStatus_STATE_PROGRESSING && st.GetStepIndex() >= index
		return st.GetCanaryVariant() == variant && (reached || render.Ended(st.GetState()))
	})
	st := reply.GetRollout()
	if err != nil || render.Ended(st.GetState()) {
		return false, err
	}
	s.story.tell("%s passed the rehearsal, and now gets %d%% of the visitors (%s step %d/%d)",
		variant, st.GetStepPercent(), render.State(st.GetState()), st.GetStepIndex()+1, len(steps))
	return true, nil
}

// awaitVerdict waits until a version's rollout ends, and prints the host's reason.
func (s *stage) awaitVerdict(ctx context.Context, variant string) (*donav1.StatusReply, error) {
	reply, err := s.until(ctx, "the verdict on "+variant, func(r *donav1.StatusReply) bool {
		return r.GetRollout().GetCanaryVariant() == variant && render.Ended(r.GetRollout().GetState())
	})
	if err != nil {
		return nil, err
	}
	s.story.quote(reply.GetRollout().GetReason())
	return reply, nil
}

// proxyIsCurrent reports whether the proxy has applied the host's latest configuration.
func proxyIsCurrent(r *donav1.StatusReply) bool {
	w := r.GetWatchers()
	return w.GetConnected() > 0 && w.GetOnCurrentVersion() == w.GetConnected()
}

// percents formats the steps for the output and the service file.
func percents() string {
	texts := make([]string, len(steps))
	for i, p := range steps {
		texts[i] = fmt.Sprintf("%d%%", p)
	}
	return strings.Join(texts, ", ")
}

// killPlugin kills the analysis plugin's process, after a look at whose it is.
func (s *stage) killPlugin(ctx context.Context) error {
	p, err := s.plugin(ctx, "analysis", comparegate.Provider)
	if err != nil {
		return err
	}
	pid := int(p.GetPid())
	if pid <= 0 {
		return fmt.Errorf("the analysis plugin is not running: %s %s", p.GetState(), p.GetReason())
	}
	if runtime.GOOS == "linux" && !descends(pid, s.host.PID()) {
		return fmt.Errorf("not killing pid %d: it was reported as the analysis plugin but does not belong to this host", pid)
	}
	if err := spawn.Kill(pid); err != nil {
		return fmt.Errorf("kill -9 of the analysis plugin: %w", err)
	}
	s.facts.killed, s.facts.killedAt = pid, time.Now()
	s.story.tell("kill -9 %d: the plugin that compares the versions is down", pid)
	return nil
}

// descends reports whether a process is a child of another, or a child's child.
func descends(pid, of int) bool {
	for range 4 {
		if pid = spawn.ParentOf(pid); pid == of {
			return true
		}
		if pid <= 1 {
			return false
		}
	}
	return false
}

// hostRestart kills the host and restarts it while visitors keep arriving.
func (s *stage) hostRestart(ctx context.Context) error {
	s.story.chapter("4. The host crashes, and then signs a report of all releases")
	s.facts.before, _ = s.seen.newest()
	s.host.Kill()
	start := s.traffic.totals()
	s.story.tell("kill -9 %d: the host is down", s.host.PID())
	stale, err := s.seen.until(ctx, "requests during the outage", func(*donav1.StatusReply) bool {
		return s.traffic.totals().requests >= start.requests+outageRequests
	}, nil)
	if err != nil {
		return err
	}
	now := s.traffic.totals()
	s.facts.alone = now.requests - start.requests - (now.failed - start.failed)
	if err := s.startHost(ctx); err != nil {
		return err
	}
	s.facts.after, err = s.until(ctx, "the website and the proxy to reconnect", func(r *donav1.StatusReply) bool {
		return r != stale && endpointsOf(r, repaired) > 0 && proxyIsCurrent(r)
	})
	if err != nil {
		return err
	}
	s.story.check(survived(&s.facts))
	return nil
}
