package demo

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The versions that follow the original in the plugin demo.
const (
	losesOrders = "v2"
	keepsOrders = "v3"
)

const (
	ordersCheck = "orders"
	ordersQuery = "{name: " + ordersCheck + ", provider: " + ordersPlugin + ", max: 0.05, interval: 1s}"
)

// pluginActs drop a plugin into the running host, and let it decide two releases.
func (s *stage) pluginActs() []act {
	return []act{s.opening, s.dropPlugin, s.releaseLostOrders, s.releaseKeptOrders, s.countFailures}
}

func (s *stage) dropPlugin(ctx context.Context) error {
	s.story.chapter("1. A plugin is copied into the running host's directory")
	if _, err := s.plugin(ctx, "analysis", ordersPlugin); err == nil {
		return fmt.Errorf("the host has the plugin %s before it was copied", ordersPlugin)
	}
	s.story.tell("%s is an analysis plugin: it asks the new version how many carts became orders", ordersPlugin)
	target := filepath.Join(s.dir, "data", "plugins", ordersPlugin)
	if err := copyProgram(s.options.Self, target); err != nil {
		return fmt.Errorf("copy the plugin: %w", err)
	}
	s.story.tell("copied it to %s", target)
	var p *donav1.PluginStatus
	_, err := s.until(ctx, "the host to start the plugin", func(*donav1.StatusReply) bool {
		p, _ = s.plugin(ctx, "analysis", ordersPlugin) // an error until the host has found it
		return p.GetState() == "ready"
	})
	if err != nil {
		return err
	}
	s.story.check(Claim{p.GetSource() == "file" && p.GetPid() > 0,
		fmt.Sprintf("the host runs analysis/%s %s from that file, as pid %d, without a restart", ordersPlugin, p.GetVersion(), p.GetPid())})
	s.story.tell("dona apply adds it to every release: analysis: [%s]", ordersQuery)
	return s.applySteps(ctx, percents(), stepTime, ordersQuery)
}

// copyProgram writes in place, as cp does.
func copyProgram(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	closeErr := target.Close()
	if err != nil {
		return err
	}
	return closeErr
}

func (s *stage) releaseLostOrders(ctx context.Context) error {
	s.story.chapter("2. " + losesOrders + " returns 200 for every request, but loses the orders")
	reply, err := s.release(ctx, losesOrders, "--lose-orders")
	if err == nil {
		s.story.check(stoppedByPlugin(reply))
	}
	return err
}

func (s *stage) releaseKeptOrders(ctx context.Context) error {
	s.story.chapter("3. " + keepsOrders + " works")
	reply, err := s.release(ctx, keepsOrders)
	if err == nil {
		s.story.check(passedByPlugin(reply))
	}
	return err
}

// release starts a version, and waits for its verdict.
func (s *stage) release(ctx context.Context, variant string, siteFlags ...string) (*donav1.StatusReply, error) {
	if err := s.startVersion(variant, "", siteFlags...); err != nil {
		return nil, err
	}
	s.story.tell("dona run starts %s, which gets %d%% of the visitors after its rehearsal", variant, steps[0])
	return s.awaitVerdict(ctx, variant)
}

func (s *stage) countFailures(context.Context) error {
	t := s.traffic.totals()
	text := fmt.Sprintf("failed requests: %d of %d, so status codes would not have shown the fault", t.failed, t.requests)
	if t.failed > 0 {
		text = fmt.Sprintf("failed requests: %d of %d; the first: %s", t.failed, t.requests, t.firstFailure)
	}
	s.story.check(Claim{t.failed == 0, text})
	return nil
}

func ordersResult(reply *donav1.StatusReply) *donav1.AnalysisResult {
	results := reply.GetRollout().GetAnalysis()
	i := slices.IndexFunc(results, func(r *donav1.AnalysisResult) bool { return r.GetName() == ordersCheck })
	if i < 0 {
		return nil
	}
	return results[i]
}

// stoppedByPlugin requires that the plugin's result was the only breach.
func stoppedByPlugin(reply *donav1.StatusReply) Claim {
	if err := rolledBack(reply, ordersCheck); err != nil {
		return Claim{false, err.Error()}
	}
	var breaches []string
	for _, r := range reply.GetRollout().GetAnalysis() {
		if r.GetVerdict() == donav1.Verdict_VERDICT_BREACH {
			breaches = append(breaches, r.GetName())
		}
	}
	if !slices.Equal(breaches, []string{ordersCheck}) {
		return Claim{false, fmt.Sprintf("%s was ROLLED_BACK by these checks: %s", losesOrders, strings.Join(breaches, ", "))}
	}
	return Claim{true, fmt.Sprintf("%s was ROLLED_BACK by the plugin alone: %s", losesOrders, ordersResult(reply).GetDetail())}
}

func passedByPlugin(reply *donav1.StatusReply) Claim {
	state, result := reply.GetRollout().GetState(), ordersResult(reply)
	switch {
	case state != donav1.RolloutStatus_STATE_PROMOTED:
		return Claim{false, fmt.Sprintf("%s is %s, not PROMOTED", keepsOrders, render.State(state))}
	case result.GetVerdict() != donav1.Verdict_VERDICT_PASS:
		return Claim{false, keepsOrders + " was PROMOTED without a PASS of the plugin"}
	}
	return Claim{true, fmt.Sprintf("%s was PROMOTED once the plugin had passed it: %s", keepsOrders, result.GetDetail())}
}
