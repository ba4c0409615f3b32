package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/dodona-project/dodona/host/store"
)

// errFailover means that the master is being replaced, and its successor is not known yet.
var errFailover = fmt.Errorf("%w: a Sentinel failover is in progress", store.ErrUnavailable)

const (
	// promotionLimit is how long a promotion keeps the store unavailable. One normally takes
	// about a second, but Sentinel waits for an unresponsive replica until its
	// failover-timeout, which would block every rollback for minutes.
	promotionLimit = 10 * time.Second

	// epochRetention is how long older configurations are ignored after a newer one was last
	// reported. It is limited because reconfigured Sentinels start again at epoch 0.
	epochRetention = 10 * time.Second
)

// sentinels finds the master in the newest configuration that any Sentinel reports: after a
// partition, some still name the old master. It is safe for concurrent use.
type sentinels struct {
	peers
	unresponsive []atomic.Bool // by position in Target.Addrs: the last query failed

	historyMu sync.Mutex
	history   sentinelHistory
}

func newSentinels(o *Options) *sentinels {
	return &sentinels{peers: peers{o: o}, unresponsive: make([]atomic.Bool, len(o.Target.Addrs))}
}

// sentinelView is one Sentinel's configuration.
type sentinelView struct {
	place     // addr is empty if the Sentinel has promoted a replica but does not name it
	epoch     int64
	promoting bool // a replica may become the master at any moment, or already has
}

func (s *sentinels) find(ctx context.Context) (place, error) { return s.queryAll(ctx, false) }

// findQuickly is find without the Sentinels that failed last time, so that an unreachable one
// does not delay every write. The periodic find notices when they are back.
func (s *sentinels) findQuickly(ctx context.Context) (place, error) { return s.queryAll(ctx, true) }

func (s *sentinels) queryAll(ctx context.Context, skipUnresponsive bool) (place, error) {
	ctx, cancel := context.WithTimeout(ctx, s.o.CallTimeout)
	defer cancel()
	addrs := s.o.Target.Addrs
	views := make([]*sentinelView, len(addrs))
	errs := make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		if skipUnresponsive && s.unresponsive[i].Load() {
			errs[i] = fmt.Errorf("sentinel %s is not responding", addr)
			continue
		}
		wg.Go(func() {
			views[i], errs[i] = s.query(ctx, addr)
			s.unresponsive[i].Store(errs[i] != nil)
		})
	}
	wg.Wait()
	newest := newestViews(views)
	if len(newest) == 0 {
		return place{}, fmt.Errorf("%w: no Sentinel returned an address for master %s: %w", store.ErrUnavailable, s.o.Target.Master, errors.Join(errs...))
	}
	s.historyMu.Lock()
	defer s.historyMu.Unlock()
	return s.history.choose(newest, time.Now())
}

func (s *sentinels) query(ctx context.Context, addr string) (*sentinelView, error) {
	target := &s.o.Target
	client, err := s.client(addr, target.SentinelUser, "store.redis.sentinel_password_file", target.SentinelPasswordFile)
	if err != nil {
		return nil, err
	}
	cmd := redis.NewMapStringStringCmd(ctx, "SENTINEL", "MASTER", target.Master)
	if err := client.Process(ctx, cmd); err != nil {
		return nil, fmt.Errorf("sentinel %s: %w", addr, explainSentinel(err))
	}
	view := parseSentinelView(cmd.Val())
	if view.addr == "" {
		// The user may lack this permission. Then the other Sentinels name the new master, or
		// this one does when its failover ends.
		promoted, err := client.Do(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", target.Master).StringSlice()
		if err == nil && len(promoted) == 2 {
			view.addr = net.JoinHostPort(promoted[0], promoted[1])
		}
	}
	return view, nil
}

// parseSentinelView reads the response to SENTINEL MASTER.
func parseSentinelView(master map[string]string) *sentinelView {
	view := &sentinelView{place: place{addr: net.JoinHostPort(master["ip"], master["port"]), replicas: -1}}
	if epoch, err := strconv.ParseInt(master["config-epoch"], 10, 64); err == nil {
		view.epoch = epoch
	}
	if replicas, err := strconv.Atoi(master["num-slaves"]); err == nil {
		view.replicas = replicas
	}
	// Only a Sentinel with the flag failover_in_progress reports a state.
	switch master["failover-state"] {
	case "", "wait_start":
		// An election often fails. Even if it is won, the promotion is as many steps away as
		// that of a failover which starts right after this response.
	case "reconf_slaves", "update_config":
		// The leader pairs the new epoch with the old address until its failover ends.
		view.addr = ""
	default:
		view.promoting = true
	}
	return view
}

// newestViews returns the views that have the highest epoch. It skips nil.
func newestViews(views []*sentinelView) (newest []*sentinelView) {
	for _, view := range views {
		switch {
		case view == nil:
		case len(newest) == 0 || view.epoch > newest[0].epoch:
			newest = []*sentinelView{view}
		case view.epoch == newest[0].epoch:
			newest = append(newest, view)
		}
	}
	return newest
}

// sentinelHistory is what earlier queries add to the latest one.
type sentinelHistory struct {
	epoch          int64
	epochSeen      time.Time
	promotingSince time.Time // zero unless a promotion is in progress in epoch
}

// choose returns the master according to views, which have the same epoch.
func (h *sentinelHistory) choose(views []*sentinelView, now time.Time) (place, error) {
	epoch := views[0].epoch
	if epoch < h.epoch && now.Sub(h.epochSeen) < epochRetention {
		return place{}, fmt.Errorf("%w: only Sentinels with an outdated configuration responded", store.ErrUnavailable)
	}
	var master place
	promoting := false
	for _, view := range views {
		promoting = promoting || view.promoting
		if master.addr == "" {
			master = view.place
		}
	}
	if !promoting || epoch != h.epoch {
		h.promotingSince = time.Time{}
	}
	if promoting && h.promotingSince.IsZero() {
		h.promotingSince = now
	}
	h.epoch, h.epochSeen = epoch, now
	awaitPromotion := promoting && now.Sub(h.promotingSince) < promotionLimit
	if awaitPromotion || master.addr == "" {
		return place{}, errFailover
	}
	return master, nil
}

// explainSentinel is explain with the settings that apply to Sentinels.
func explainSentinel(err error) error {
	if f, _ := faultOf(err); f.prefix == "NOAUTH" || f.prefix == "WRONGPASS" {
		return fmt.Errorf("%w: the Sentinel rejected the login; check store.redis.sentinel_user and store.redis.sentinel_password_file (%w)", store.ErrUnavailable, err)
	}
	return explain(err)
}
