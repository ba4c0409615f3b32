package twohosts

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Changes at either host, some isolated and some close together, reach the watchers of
// both through change notifications.
func TestChangeReachesBothHosts(t *testing.T) {
	systest.Long(t)
	p := newPair(t)
	p.start()
	var clients [2]donav1.ControlPlaneClient
	var newest [2]atomic.Int64 // the last change that each host's watcher has received
	for i := range clients {
		clients[i] = p.client(i)
		w := &workload.Watcher{Check: func(s *donav1.ConfigSnapshot) error {
			for _, flag := range s.Flags {
				newest[i].Store(int64(flag.RolloutPercent))
			}
			return nil
		}}
		w.Start(t.Context(), t, clients[i], fmt.Sprint("c", i))
	}
	// Without notifications, the other host would find a change only at its next re-list,
	// after up to 30 s. The bursts share one time limit, which that would exhaust.
	const changes = 40
	rng, sent := rand.New(rand.NewPCG(3, 5)), int64(0)
	systest.Until(t, "all changes to reach both hosts", func() bool {
		if newest[0].Load() < sent || newest[1].Load() < sent {
			return false
		}
		done := sent >= changes
		for burst := 1 + rng.IntN(3); burst > 0 && !done; burst-- {
			sent++
			workload.SetFlag(t, clients[sent%2], &donav1.FlagRule{Service: "web", Flag: "change", RolloutVariant: "v1", RolloutPercent: uint32(sent)})
			time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
		}
		return done
	})
}
