package donaof

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	of "github.com/open-feature/go-sdk/openfeature"

	"github.com/dodona-project/dodona/sdk/dona"
)

// watch tells OpenFeature what happens to the flags, from Init to Shutdown.
type watch struct {
	mu        sync.Mutex
	shutdowns int                // so far: one during an Init has the last word
	cancel    context.CancelFunc // nil while nothing is told
	ended     chan struct{}
}

const defaultInitTimeout = 10 * time.Second

// Init is [Provider.InitWithContext] with a background context.
func (p *Provider) Init(c of.EvaluationContext) error {
	return p.InitWithContext(context.Background(), c)
}

// InitWithContext waits for the first snapshot until ctx is done or, if ctx has no deadline,
// for [Config.InitTimeout]. If none arrives, it returns PROVIDER_NOT_READY; the provider keeps
// waiting and emits PROVIDER_READY when one does. PROVIDER_FATAL is permanent.
func (p *Provider) InitWithContext(ctx context.Context, _ of.EvaluationContext) error {
	if _, bounded := ctx.Deadline(); !bounded && p.config.InitTimeout >= 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cmp.Or(p.config.InitTimeout, defaultInitTimeout))
		defer cancel()
	}
	w := &p.watch
	w.mu.Lock()
	shutdowns := w.shutdowns
	w.mu.Unlock()
	err := p.service.Ready(ctx)
	if err != nil && !errors.Is(err, dona.ErrNoData) {
		return &of.ProviderInitError{ErrorCode: of.ProviderFatalCode, Message: err.Error()}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel == nil && w.shutdowns == shutdowns {
		var told context.Context
		told, w.cancel = context.WithCancel(context.Background())
		w.ended = make(chan struct{})
		go p.tell(told, w.ended, err == nil, p.service.FlagFingerprints())
	}
	if err != nil {
		return &of.ProviderInitError{ErrorCode: of.ProviderNotReadyCode, Message: err.Error()}
	}
	return nil
}

// Shutdown stops the provider's events. It does not close the client.
func (p *Provider) Shutdown() {
	w := &p.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shutdowns++
	if w.cancel != nil {
		w.cancel()
		<-w.ended
		w.cancel = nil
	}
}

// ShutdownWithContext calls [Provider.Shutdown] and returns nil.
func (p *Provider) ShutdownWithContext(context.Context) error {
	p.Shutdown()
	return nil
}

// EventChannel delivers PROVIDER_CONFIGURATION_CHANGED with the flags that a snapshot affects,
// PROVIDER_STALE when the client loses sync with the hosts, and PROVIDER_READY when it recovers
// or the first snapshot arrives after initialization failed.
func (p *Provider) EventChannel() <-chan of.Event { return p.events }

// tell sends events from Init on, which has seen the fingerprints in seen.
func (p *Provider) tell(ctx context.Context, ended chan<- struct{}, ready bool, seen map[string]uint64) {
	defer close(ended)
	send := func(kind of.EventType, why string, flags ...string) {
		select {
		case p.events <- of.Event{ProviderName: p.Metadata().Name, EventType: kind, ProviderEventDetails: of.ProviderEventDetails{Message: why, FlagChanges: flags}}:
		case <-ctx.Done():
		}
	}
	stale := false
	// OpenFeature calls the provider ready when Init has ended, and may do so after it
	// has heard that the flags are stale: it is told again with the next attempt.
	again := ready && p.service.Status().Stale
	for first := true; ; first = false {
		changed := p.service.Changed()
		now := p.service.Status()
		current := p.service.FlagFingerprints()
		switch flags := changedFlags(seen, current); {
		case !ready && current != nil:
			ready = true
			send(of.ProviderReady, "")
		case len(flags) > 0:
			send(of.ProviderConfigChange, "", flags...)
		}
		switch {
		case !ready:
		case now.Stale && (!stale || again):
			why := "flags are stale: not in sync with any host"
			if now.Problem != nil {
				why = now.Problem.Error()
			}
			send(of.ProviderStale, why)
		case stale && !now.Stale:
			send(of.ProviderReady, "")
		}
		seen, stale, again = current, now.Stale, again && first
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// changedFlags lists the flags that were added, changed or deleted, sorted.
func changedFlags(before, after map[string]uint64) (flags []string) {
	for flag, fingerprint := range after {
		if old, existed := before[flag]; !existed || old != fingerprint {
			flags = append(flags, flag)
		}
	}
	for flag := range before {
		if _, exists := after[flag]; !exists {
			flags = append(flags, flag)
		}
	}
	slices.Sort(flags)
	return flags
}
