//go:build unix

package plugincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/plugins/plugintest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// replayRollouts runs the check of --rollouts.
func replayRollouts(ctx context.Context, target plugintest.Target, c conformanceOptions) plugintest.Result {
	began := time.Now()
	result := plugintest.Result{Check: "past-rollouts", Promise: "only the rollouts that were rolled back are a breach", Status: plugintest.Passed}
	if err := compareWithOutcomes(ctx, target, c); err != nil {
		result.Status, result.Problem = plugintest.Failed, render.Clean(err.Error())
		result.Do = "correct the plugin, or --max and --min; if a bad version was promoted, correct its outcome in the file"
	}
	result.Took = time.Since(began)
	return result
}

// compareWithOutcomes returns an error that names each rollout that the plugin decides differently.
func compareWithOutcomes(ctx context.Context, target plugintest.Target, c conformanceOptions) error {
	c.query.Config = new(structpb.Struct)
	if err := protojson.Unmarshal([]byte(cmp.Or(c.config, "{}")), c.query.Config); err != nil {
		return err
	}
	results, err := plugintest.Replay(ctx, target, c.query, c.rollouts)
	if err != nil {
		return err
	}
	var wrong []string
	replayed := false
	for i, r := range results {
		if len(c.rollouts.Rollouts[i].Steps) == 0 {
			continue
		}
		replayed = replayed || r.Verdict != donav1.Verdict_VERDICT_UNSPECIFIED
		rolledBack, breach := r.Outcome == donav1.RolloutStatus_STATE_ROLLED_BACK, r.Verdict == donav1.Verdict_VERDICT_BREACH
		if rolledBack != breach {
			outcome := strings.TrimPrefix(r.Outcome.String(), "STATE_")
			wrong = append(wrong, fmt.Sprintf("%s ended as %s, but the plugin returns %s (%s)", r.CanaryVariant, outcome, render.Verdict(r.Verdict), r.Detail))
		}
	}
	if len(wrong) > 0 {
		return errors.New(strings.Join(wrong, "; "))
	}
	if !replayed {
		return fmt.Errorf("no rollout could be replayed; %s: %s", results[0].CanaryVariant, results[0].Detail)
	}
	return nil
}
