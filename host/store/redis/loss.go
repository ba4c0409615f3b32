package redis

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host/store/datadir"
)

// lossAlarmDuration is how long the alarm about a lost write stays active.
const lossAlarmDuration = time.Hour

// lossDetector raises an alarm when a new master lacks a change that this host has acknowledged
// or published. Replicas receive writes in order, so it only tracks the newest such change.
//
// It has a file of its own, because a checkpoint with unknown fields is rejected.
type lossDetector struct {
	file string
	log  hclog.Logger

	mu      sync.Mutex
	exposed exposure
	saved   exposure
	lostAt  time.Time
}

// exposure is the newest change that was acknowledged or published without its replicas.
type exposure struct {
	Generation string `json:"id"`
	Revision   uint64 `json:"revision"`
}

func openLossDetector(o *Options) *lossDetector {
	d := &lossDetector{file: filepath.Join(o.Dir, "redis-"+o.Target.Cluster+".unreplicated"), log: o.Logger}
	text, err := os.ReadFile(d.file)
	if err == nil {
		err = json.Unmarshal(text, &d.saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("cannot read the last unreplicated revision; its loss would raise no alarm", "file", d.file, "error", err)
	}
	d.exposed = d.saved
	return d
}

// expose records that a revision was acknowledged or published without its replicas.
func (d *lossDetector) expose(generation string, revision uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.exposed.Generation != generation || d.exposed.Revision < revision {
		d.exposed = exposure{Generation: generation, Revision: revision}
	}
}

// check compares a new link with what the host had seen before it.
func (d *lossDetector) check(l *link, before seen) {
	d.mu.Lock()
	defer d.mu.Unlock()
	lostUnreplicated := d.exposed.Generation == l.id && l.skipped(d.exposed.Revision)
	// This makes the server foreign, unless another host has already written to it.
	lostConfirmed := before.ID == l.id && l.skipped(before.Hard)
	if !lostUnreplicated && !lostConfirmed {
		return
	}
	d.log.Error("a failover lost changes that were not replicated", "kept", l.kept)
	d.exposed, d.lostAt = exposure{}, time.Now()
}

// save persists the exposure if it has changed. Calls must not overlap.
func (d *lossDetector) save() error {
	d.mu.Lock()
	exposed := d.exposed
	d.mu.Unlock()
	if exposed == d.saved {
		return nil
	}
	text, err := json.Marshal(exposed)
	if err != nil {
		return err
	}
	if err := datadir.WriteFile(d.file, append(text, '\n')); err != nil {
		return err
	}
	d.saved = exposed
	return nil
}

func (d *lossDetector) alarms() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lostAt.IsZero() || time.Since(d.lostAt) >= lossAlarmDuration {
		return nil
	}
	return []string{fmt.Sprintf("the store may have lost data: a Redis failover or restart, detected at %s, dropped changes that were not replicated; check recent rollbacks and kill switches, and repeat them",
		d.lostAt.UTC().Format(time.RFC3339))}
}
