package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/ui"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (s *stage) consoleURL() string { return "http://" + s.ports.http + ui.Path }

// keepRunning starts a rollout for the user to control in the console, and sends traffic
// until ctx ends.
func (s *stage) keepRunning(ctx context.Context) error {
	s.stopWatch() // its history would grow without limit
	s.story.chapter("Your turn")
	if err := s.startInteractiveRollout(ctx); err != nil {
		return fmt.Errorf("rollout of %s: %w", interactive, err)
	}
	s.story.tell("all checks passed; %s is rolling out and will wait for your approval", interactive)
	s.story.line("\nOpen " + s.consoleURL() + " (press Ctrl-C to stop)")
	for s.crashed() == nil {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return s.crashed()
}

func (s *stage) startInteractiveRollout(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	const approvals = "10, {percent: 25, approve: true}, {percent: 50, approve: true}, 100"
	if err := s.applySteps(ctx, approvals, 15*time.Second); err != nil {
		return err
	}
	if _, err := s.control.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{
		Service: service, Flag: "staff-preview",
		Targeting: []*donav1.TargetingRule{{Attribute: "group", Values: []string{"staff"}, Variant: interactive}},
	}}); err != nil {
		return err
	}
	return s.startVersion(interactive, "")
}
