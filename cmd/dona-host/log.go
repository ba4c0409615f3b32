package main

import (
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	"github.com/dodona-project/dodona/internal/process/logqueue/logmetric"
)

const outageLogInterval = 30 * time.Second

func newLogger(cfg *config.Config, output io.Writer) hclog.Logger {
	o := &hclog.LoggerOptions{Name: "dona-host", Level: hclog.LevelFromString(cfg.LogLevel), Output: output, JSONFormat: cfg.LogJSON}
	if o.Level > hclog.Debug {
		o.Exclude = (&outageFilter{logged: map[string]time.Time{}}).exclude
	}
	log := hclog.New(o)
	logqueue.ReportDrops(log.Warn)
	return meteredLogger{log, logmetric.Collector()}
}

// meteredLogger is a logger whose metrics the host exports.
type meteredLogger struct {
	hclog.Logger
	prometheus.Collector
}

// outageFilter limits the messages about an unavailable store, which every background
// loop would otherwise repeat at each retry.
type outageFilter struct {
	mu     sync.Mutex
	logged map[string]time.Time // by message
}

func (f *outageFilter) exclude(_ hclog.Level, message string, args ...any) bool {
	if !slices.ContainsFunc(args, func(arg any) bool {
		err, _ := arg.(error)
		return errors.Is(err, store.ErrUnavailable)
	}) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Since(f.logged[message]) < outageLogInterval {
		return true
	}
	f.logged[message] = time.Now()
	return false
}
