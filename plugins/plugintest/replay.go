package plugintest

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/trial"
	"github.com/dodona-project/dodona/plugins/trial/replay"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// Replay starts an analysis plugin and returns its verdict on each rollout in records, which
// dona rollout list --save writes. q has the check's thresholds and configuration.
func Replay(ctx context.Context, t Target, q *donav1.AnalysisQuery, records *pluginv1.RolloutRecords) (results []*donav1.CheckEvaluation, err error) {
	if t, err = t.check(); err != nil {
		return nil, err
	}
	s, err := open(ctx, t)
	if err != nil {
		return nil, err
	}
	defer s.close()
	if s.id.Kind != plugins.KindAnalysis {
		return nil, fmt.Errorf("%s is not an analysis plugin", s.id)
	}
	q = proto.CloneOf(q)
	q.Provider = s.id.Name
	if err := cmp.Or(trial.CheckReplayable(s, q), s.Validate(ctx, s.id, q.Config)); err != nil {
		return nil, err
	}
	evaluate := trial.Replayer(ctx, s)
	for _, record := range records.GetRollouts() {
		results = append(results, replay.Rollout(record, q, evaluate))
	}
	return results, ctx.Err()
}
