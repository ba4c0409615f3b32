//go:build linux

package plugins_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/analysis"
)

const idleTimeout = 30 * time.Millisecond

func idleOptions(t *testing.T, env map[string]string) plugins.Options {
	o := newOptions(t)
	longDeadlines(&o)
	o.IdleTimeout = idleTimeout
	o.Plugins = map[plugins.ID]plugins.PluginConfig{{Kind: plugins.KindAnalysis, Name: "acts"}: {Env: env}}
	return o
}

func awaitIdle(t *testing.T, h *plugins.Host) {
	t.Helper()
	await(t, h, plugins.KindAnalysis, "acts")
	eventually(t, h, "an idle plugin", func() bool { return stateOf(t, h, "acts").GetPid() == 0 })
}

func TestIdlePluginResumesUnnoticed(t *testing.T) {
	o := idleOptions(t, nil)
	var events atomic.Int32
	o.OnEvent = func(plugins.Event) { events.Add(1) }
	h := startHost(t, o)
	for range 2 {
		awaitIdle(t, h)
		eventually(t, h, "no process", func() bool {
			watchdog, _ := h.WatchdogPID()
			return watchdog == 0 && len(processesOf(t, o.RunDir)) == 0
		})
		if dirs, err := os.ReadDir(o.RunDir); len(dirs) == 0 {
			t.Fatalf("the run directory was removed: %v", err)
		}
		if err := h.Reset(plugins.KindAnalysis, "acts"); err != nil || !h.Ready(plugins.KindAnalysis, "acts") {
			t.Fatalf("not ready after a reset: %v", err)
		}
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				for _, do := range []string{"", "", "slow 100ms", ""} {
					if m, err := analysis.New(h).Evaluate(t.Context(), "acts", request(t, do)); err != nil || m.Detail != "hi" {
						t.Errorf("call %q: %+v, %v", do, m, err)
					}
					<-time.After(idleTimeout) // the next call races with the stop
				}
			})
		}
		callers.Wait()
	}
	awaitIdle(t, h)
	id := plugins.ID{Kind: plugins.KindAnalysis, Name: "acts"}
	var rejected *plugins.ConfigError
	if err := h.Validate(t.Context(), id, config(t, map[string]any{"word": "refuse"})); !errors.As(err, &rejected) {
		t.Errorf("the plugin did not validate the configuration: %v", err)
	}
	awaitIdle(t, h)
	if err := h.Available(id); err != nil || len(h.Alarms()) > 0 {
		t.Errorf("Available: %v; alarms: %v", err, h.Alarms())
	}
	s := stateOf(t, h, "acts")
	if got := [...]uint64{s.Generation, s.Starts, s.Exits}; got != [...]uint64{1, 1, 0} {
		t.Errorf("a restart was counted: %v", s)
	}
	h.Stop(t.Context())
	if n := events.Load(); n != 1 {
		t.Errorf("got %d events, want only the first start", n)
	}
}

func TestIdleTimeoutSparesProbesAndRequiredPlugins(t *testing.T) {
	o := idleOptions(t, nil)
	o.Plugins[plugins.ID{Kind: plugins.KindStrategy, Name: "turns"}] = plugins.PluginConfig{Required: true}
	h := startHost(t, o)
	await(t, h, plugins.KindStrategy, "turns")
	await(t, h, plugins.KindProbe, "looks")
	awaitIdle(t, h)
	if err := h.Reload(t.Context(), plugins.KindAnalysis, "acts"); err != nil || stateOf(t, h, "acts").Generation != 2 {
		t.Errorf("reload of an idle plugin: %v, %v", err, stateOf(t, h, "acts"))
	}
	awaitIdle(t, h)
	for _, s := range h.Statuses() {
		if spared := s.Name == "turns" || s.Name == "looks"; spared && s.Pid == 0 {
			t.Errorf("stopped: %v", s)
		}
	}
	if pid, _ := h.WatchdogPID(); pid == 0 {
		t.Error("plugins run without a watchdog")
	}
}

func TestIdlePluginFailsToResume(t *testing.T) {
	for variable, limit := range map[string]time.Duration{"REFUSE_TO_START_IF": patience, "HANG_AT_START_IF": idleTimeout} {
		t.Run(variable, func(t *testing.T) {
			fault := filepath.Join(t.TempDir(), "fault")
			h := startHost(t, idleOptions(t, map[string]string{variable: fault}))
			awaitIdle(t, h)
			if err := os.WriteFile(fault, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			if _, err := analysis.New(h).Evaluate(ctx, "acts", request(t, "")); !errors.Is(err, plugins.ErrAway) {
				t.Errorf("got %v, want ErrAway", err)
			}
			if limit == patience && len(h.Alarms()) == 0 {
				t.Error("the failed start raised no alarm")
			}
		})
	}
}
