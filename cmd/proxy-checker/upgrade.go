package main

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/cmd/proxy-checker/internal/settings"
	"github.com/dodona-project/dodona/plugins"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	learnTime = 30 * time.Second // after the start, until tasks have shown the configurations in use
	useTTL    = 5 * time.Minute  // how long a configuration counts as in use after its last task
)

// A use is the latest task of a service or an upstream.
type use struct {
	probe  string
	config *structpb.Struct
	at     time.Time
}

func (p *probes) noteUse(name string, config *structpb.Struct, req *pluginv1.CheckRequest) {
	owner := "probe configuration of service " + req.GetService()
	if proxy := req.GetProxy(); proxy != nil {
		owner = "probe configuration of upstream " + proxy.GetUpstream()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uses[owner] = use{name, config, time.Now()}
}

// recent returns the configurations with which a probe was recently called.
func (p *probes) recent(name string) (uses []plugins.Instance) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, owner := range slices.Sorted(maps.Keys(p.uses)) {
		if u := p.uses[owner]; u.probe == name {
			uses = append(uses, plugins.Instance{ID: owner, Config: u.config})
		}
	}
	return uses
}

// inUse implements plugins.Options.InUse. A pin that had already changed when the checker
// started waits for learnTime, because having had no tasks yet proves nothing.
func (p *probes) inUse(_ context.Context, id plugins.ID) ([]plugins.Instance, error) {
	serving := p.host.Ready(id.Kind, id.Name)
	p.mu.Lock()
	early := time.Since(p.started) < learnTime && (!serving || p.early[id])
	p.early[id] = early
	p.mu.Unlock()
	if early {
		return nil, errors.New("the checker has just started and is still learning them from its tasks")
	}
	return p.recent(id.Name), nil
}

// stateFile is where the accepted plugin versions are kept; empty without external plugins.
func stateFile(s *settings.Settings) string {
	if s.PluginDir == "" {
		return ""
	}
	return filepath.Join(cmp.Or(os.Getenv("STATE_DIRECTORY"), s.PluginDir), ".accepted-"+s.CheckerID+".lock")
}
