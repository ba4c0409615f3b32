package client

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// OutlierConfig has the same fields as dona.OutlierConfig, which documents them.
type OutlierConfig struct {
	Disabled            bool
	ConsecutiveFailures int
	BaseDuration        time.Duration
	MaxDuration         time.Duration
	MaxPercent          int
}

func (c *OutlierConfig) normalize() error {
	c.ConsecutiveFailures = cmp.Or(c.ConsecutiveFailures, 5)
	c.BaseDuration = cmp.Or(c.BaseDuration, 10*time.Second)
	c.MaxDuration = cmp.Or(c.MaxDuration, max(5*time.Minute, c.BaseDuration))
	c.MaxPercent = cmp.Or(c.MaxPercent, 50)
	switch {
	case c.ConsecutiveFailures < 0:
		return fmt.Errorf("OutlierConfig.ConsecutiveFailures must be positive, got %d", c.ConsecutiveFailures)
	case c.BaseDuration < 0:
		return fmt.Errorf("OutlierConfig.BaseDuration must be positive, got %v", c.BaseDuration)
	case c.MaxDuration < c.BaseDuration:
		return fmt.Errorf("OutlierConfig.MaxDuration must be at least BaseDuration (%v), got %v", c.BaseDuration, c.MaxDuration)
	case c.MaxPercent < 0 || c.MaxPercent > 100:
		return fmt.Errorf("OutlierConfig.MaxPercent must be between 1 and 100, got %d", c.MaxPercent)
	}
	return nil
}

// outliers holds the ejection state of one service.
type outliers struct {
	ids atomic.Pointer[[]string] // of the ejected endpoints; set before a Load is marked

	mu      sync.Mutex
	history map[*plan.Load]*ejection
}

type ejection struct {
	id, variant string
	active      bool
	duration    time.Duration
	until       time.Time
}

// noteFailure counts a failed call and ejects the endpoint at the threshold.
func (s *Service) noteFailure(p *decide.Program, index int32) {
	config, load, o := &s.client.opts.Outliers, p.Load(index), &s.outliers
	failures := load.AddFailure() // last-resort routing uses it too
	if config.Disabled || p.UnderAnalysis(index) || p.Draining(index) || failures < int64(config.ConsecutiveFailures) || load.Ejected() {
		return
	}
	endpoint, size := p.Endpoint(index), p.VariantSize(index)
	room := min(size-1, max(1, size*config.MaxPercent/100))
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.history {
		if e.active && e.variant == endpoint.Variant {
			room--
		}
	}
	if room <= 0 || load.Ejected() {
		return
	}
	e := &ejection{id: endpoint.ID, variant: endpoint.Variant, active: true, duration: config.BaseDuration}
	if last := o.history[load]; last != nil && time.Since(last.until) < config.MaxDuration {
		e.duration = min(2*last.duration, config.MaxDuration)
	}
	e.until = time.Now().Add(e.duration)
	if o.history == nil {
		o.history = map[*plan.Load]*ejection{}
	}
	o.history[load] = e
	o.publish()
	load.SetEjected(true)
	s.client.opts.Log.Warn("endpoint ejected after consecutive failures", "service", s.name, "endpoint", e.id, "duration", e.duration)
	time.AfterFunc(e.duration, func() {
		// Without a host, certificates may have expired, so that only the old connections work.
		if !s.current.Load().stale {
			s.calls.Returns.Add(endpoint.Address)
			s.tell()
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		e.active = false
		load.ResetFailures()
		load.SetEjected(false)
		o.publish()
	})
}

func (o *outliers) publish() {
	var ids []string
	for _, e := range o.history {
		if e.active {
			ids = append(ids, e.id)
		}
	}
	o.ids.Store(&ids)
}

// retain forgets the endpoints that are not in p, and restores those of a canary.
func (o *outliers) retain(p *decide.Program) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.history) == 0 {
		return
	}
	kept := map[*plan.Load]*ejection{}
	for i := range int32(p.Endpoints()) {
		if e := o.history[p.Load(i)]; e != nil && p.UnderAnalysis(i) {
			p.Load(i).SetEjected(false)
		} else if e != nil {
			kept[p.Load(i)] = e
		}
	}
	o.history = kept
	o.publish()
}
