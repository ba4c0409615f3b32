package summary

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/sentencetest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func levelAndActions(s *donav1.ReleaseSummary) string {
	text := fmt.Sprintln(s.Level, s.NeedsAttention, s.UsersFailing, s.Variant)
	for _, a := range s.Actions {
		text += fmt.Sprintln(a.Kind, a.Variant)
	}
	return text
}

func TestSentencesChangeNoLevelOrAction(t *testing.T) {
	for seed := range 8 * sentencetest.Seeds {
		in := randomRelease(rand.New(rand.NewPCG(seed, 0)))
		want := levelAndActions(Of(in))
		in.Rollout, in.Status, in.History = sentencetest.Scrambled(in.Rollout, seed), sentencetest.Scrambled(in.Status, seed), sentencetest.Scrambled(in.History, seed)
		for i, c := range in.History.GetSuspicions().GetConcerns() {
			if c.Subject != "" { // a route, an error or a check
				c.Subject = fmt.Sprint(sentencetest.Text(seed), i)
			}
		}
		if got := levelAndActions(Of(in)); got != want {
			t.Errorf("seed %d: got\n%swant\n%s", seed, got, want)
		}
	}
}
