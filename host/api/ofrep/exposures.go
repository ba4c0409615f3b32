package ofrep

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"slices"
	"strings"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	reportInterval = time.Second
	maxPending     = 4 * limits.StatsItems
)

// exposures counts each unit and result once per report, as the SDK does.
type exposures struct {
	mu      sync.Mutex
	pending map[exposure]int64 // Unix milliseconds
	dropped int
}

type exposure struct {
	service, flag, variant string
	reason                 donav1.Reason
	version                uint64
	unit                   [sha256.Size]byte
}

func (x *exposures) add(p *decide.Program, r Result, reason donav1.Reason, unit string) {
	key := exposure{p.Service(), strings.Clone(r.Key), r.Variant, reason, p.Version(), sha256.Sum256([]byte(unit))}
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.pending) >= maxPending {
		x.dropped++
		return
	}
	if x.pending == nil {
		x.pending = map[exposure]int64{}
	}
	x.pending[key] = time.Now().UnixMilli()
}

func (x *exposures) drain() (all []*donav1.Exposure, dropped int) {
	x.mu.Lock()
	pending, dropped := x.pending, x.dropped
	x.pending, x.dropped = nil, 0
	x.mu.Unlock()
	for e, at := range pending {
		all = append(all, &donav1.Exposure{Service: e.service, Flag: e.flag, Variant: e.variant, Reason: e.reason, ConfigVersion: e.version, UnixMs: at})
	}
	return all, dropped
}

// takeUses also covers programs that were replaced since their last evaluation.
func (e *Evaluator) takeUses() (all []*donav1.FlagUse) {
	for p := range e.used.Range {
		e.used.Delete(p)
		all = append(all, p.(*decide.Program).TakeUses()...)
	}
	return all
}

// Run reports exposures and uses as actor and evicts idle services until ctx is cancelled.
// Lost exposures are logged but leave no gap in the sequence: a gap would cast doubt on
// the residency attestations of every service in the next report.
func (e *Evaluator) Run(ctx context.Context, actor string, log hclog.Logger) {
	tick := time.NewTicker(reportInterval)
	defer tick.Stop()
	id, sequence, warnings := rand.Text(), uint64(0), rate.Sometimes{Interval: time.Minute}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		e.evictIdle()
		all, dropped := e.exposures.drain()
		if dropped > 0 {
			warnings.Do(func() { log.Warn("too many flag exposures; dropping some", "count", dropped) })
		}
		for items := range slices.Chunk(all, limits.StatsItems) {
			sequence++
			_, _, err := e.Reports.Take(ctx, service.Reporter{Actor: actor}, &donav1.StatsBatch{ReporterId: id, Sequence: sequence, Exposures: items})
			if err != nil && ctx.Err() == nil {
				id, sequence = rand.Text(), 0
				warnings.Do(func() { log.Warn("cannot record flag exposures; dropping them", "error", err) })
			}
		}
		for items := range slices.Chunk(e.takeUses(), limits.StatsItems) {
			if _, _, err := e.Reports.Take(ctx, service.Reporter{Actor: actor}, &donav1.StatsBatch{FlagUses: items}); err != nil && ctx.Err() == nil {
				warnings.Do(func() { log.Warn("cannot record the use of flags", "error", err) })
			}
		}
	}
}
