package external

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/trial"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	reconcileEvery     = 5 * time.Second
	minRetry, maxRetry = 5 * time.Second, 5 * time.Minute
	maxDetail          = 600 // bytes
)

// Cluster is a member's connection to the pins and artifacts.
type Cluster interface {
	// Sync saves a report and returns the pins and tasks. It waits a while if they match etag.
	Sync(ctx context.Context, report *donav1.PluginReport, etag string) (*donav1.SyncPluginsReply, error)
	// ReadArtifact returns the next chunk of an artifact, or nothing if no host has it.
	ReadArtifact(ctx context.Context, digest string, offset int64) ([]byte, error)
	// Configs returns the stored configurations of a plugin.
	Configs(ctx context.Context, id plugins.ID) ([]plugins.Instance, error)
}

// A Member follows the cluster's pins. Set the fields, then call Run once.
type Member struct {
	Dir      *ClusterDir // nil if no key is trusted
	LocalDir string      // plugins.dir, whose pins take precedence; may be empty
	Host     *plugins.Host
	Reload   func(ctx context.Context, kind plugins.Kind, name string) error // rereads the settings first
	Cluster  Cluster
	Mirror   bool           // keep the artifacts of all platforms and of previous versions, for other members
	Targets  []trial.Source // of the calls on which a new version is tried
	Logger   hclog.Logger

	wanted    atomic.Pointer[donav1.SyncPluginsReply]
	mu        sync.Mutex
	report    *donav1.PluginReport // replaced, never modified
	interrupt context.CancelFunc   // of the Sync call in flight

	// Used only by reconcile.
	lastTrial trialInput
	failures  map[any]failure
}

// Run follows the pins until ctx ends.
func (m *Member) Run(ctx context.Context) error {
	m.report, m.interrupt, m.failures = new(donav1.PluginReport), func() {}, map[any]failure{}
	m.wanted.Store(new(donav1.SyncPluginsReply))
	changed := make(chan struct{}, 1)
	var polling sync.WaitGroup
	defer polling.Wait()
	polling.Go(func() { m.poll(ctx, changed) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(reconcileEvery):
		}
		m.reconcile(ctx, m.wanted.Load())
	}
}

// poll runs beside reconcile, so that a member stays in contact during a long download.
func (m *Member) poll(ctx context.Context, changed chan<- struct{}) {
	for ctx.Err() == nil {
		call, cancel := context.WithCancel(ctx)
		m.mu.Lock()
		report := m.report
		m.interrupt = cancel
		m.mu.Unlock()
		wanted, err := m.Cluster.Sync(call, report, m.wanted.Load().Etag)
		if err == nil {
			m.wanted.Store(wanted)
			select {
			case changed <- struct{}{}:
			default:
			}
		} else if call.Err() == nil {
			m.Logger.Debug("cannot read the cluster's plugin pins", "error", err)
			_ = backoff.Sleep(call, time.Second)
		}
		cancel()
	}
}

func (m *Member) publish(report *donav1.PluginReport) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !proto.Equal(report, m.report) {
		m.report = proto.CloneOf(report)
		m.interrupt()
	}
}

func (m *Member) reconcile(ctx context.Context, wanted *donav1.SyncPluginsReply) {
	installed, unreadable := m.Dir.installed(ctx, func(id plugins.ID) { m.stop(ctx, id) })
	report := &donav1.PluginReport{Plugins: map[string]*donav1.PluginMember{}, Tasks: map[string]*donav1.PluginMember{}}
	maps.Copy(report.Plugins, m.report.Plugins)
	maps.Copy(report.Tasks, m.report.Tasks)
	for _, pin := range wanted.Pins {
		state := result(unreadable)
		if unreadable == nil {
			state = m.follow(ctx, pin, installed[pin.Name])
		}
		state.Revision, report.Plugins[pin.Name] = pin.Revision, state
		delete(installed, pin.Name)
		m.publish(report)
	}
	maps.DeleteFunc(report.Tasks, func(id string, _ *donav1.PluginMember) bool {
		return !slices.ContainsFunc(wanted.Tasks, func(t *donav1.PluginTask) bool { return t.Id == id })
	})
	for _, task := range wanted.Tasks {
		if report.Tasks[task.Id] == nil {
			report.Tasks[task.Id] = m.perform(ctx, task)
			m.publish(report)
		}
	}
	if wanted.Etag == "" { // the pins are not known yet
		return
	}
	maps.DeleteFunc(report.Plugins, func(name string, _ *donav1.PluginMember) bool {
		return !slices.ContainsFunc(wanted.Pins, func(p *donav1.PluginPin) bool { return p.Name == name })
	})
	for name, in := range installed {
		report.Plugins[name] = result(errors.New("its pin is missing or unreadable, so it stays installed; install it again, or remove it with --force"))
		report.Plugins[name].Version = in.version
	}
	m.publish(report)
	if m.Dir != nil {
		m.tidy(ctx, wanted, len(installed) == 0 && unreadable == nil)
	}
}

func result(err error) *donav1.PluginMember {
	switch {
	case err == nil:
		return &donav1.PluginMember{State: donav1.PluginMember_STATE_OK}
	case errors.Is(err, lock.ErrUntrusted):
		return &donav1.PluginMember{State: donav1.PluginMember_STATE_UNTRUSTED, Detail: err.Error()}
	}
	return &donav1.PluginMember{State: donav1.PluginMember_STATE_FAILED, Detail: line.Of(err.Error(), maxDetail)}
}

// follow applies one pin. have is the zero value if nothing is installed.
func (m *Member) follow(ctx context.Context, pin *donav1.PluginPin, have installation) *donav1.PluginMember {
	if pin.Removed && have.plugin == nil {
		return result(nil)
	} else if pin.Removed {
		return result(m.remove(ctx, have))
	}
	manifest, err := m.Dir.Verify(pin.Current)
	if err == nil && (manifest.Name != pin.Name || manifest.Kind != pin.Kind) {
		err = errors.New("the manifest was signed for " + manifest.Kind + "/" + manifest.Name)
	}
	if err == nil && (!proto.Equal(have.plugin, pin.Current) || m.corrupt(have.id)) {
		err = m.attempt(pin.Revision, func() error { return m.install(ctx, pin.Current, manifest, have) })
	}
	state := result(err)
	if err != nil {
		state.Version = have.version
		return state
	}
	id := plugins.ID{Kind: plugins.Kind(pin.Kind), Name: pin.Name}
	if state.Detail = m.overridden(id); state.Detail != "" {
		state.State = donav1.PluginMember_STATE_OVERRIDDEN
		return state
	}
	s := m.status(id)
	if s.GetState() == string(plugins.StateQuarantined) || s.GetState() == string(plugins.StateRejected) || s.GetPid() != 0 && s.Version != manifest.Version {
		state = result(errors.New("version " + s.Version + " is " + s.State + ": " + s.Reason))
	}
	state.Version = manifest.Version
	return state
}

func (m *Member) corrupt(id plugins.ID) bool {
	if id.Kind == lock.KindCommand {
		return m.Dir.catalog.verifyCommand(id.Name).Problem != ""
	}
	_, err := m.Dir.catalog.Look(id)
	return err != nil
}

func (m *Member) perform(ctx context.Context, task *donav1.PluginTask) *donav1.PluginMember {
	id := plugins.ID{Kind: plugins.Kind(task.Kind), Name: task.Name}
	if task.Trial != nil {
		warning, err := m.trial(ctx, task)
		state := result(err)
		state.Detail = cmp.Or(state.Detail, line.Of(warning, maxDetail))
		return state
	}
	err := m.Reload(ctx, id.Kind, id.Name)
	if errors.Is(err, plugins.ErrUnknown) {
		return &donav1.PluginMember{State: donav1.PluginMember_STATE_OK, Detail: "not installed"}
	}
	state := result(err)
	state.Version, state.Detail = m.status(id).GetVersion(), cmp.Or(state.Detail, m.Dir.Untrusted(m.wanted.Load().Pins))
	return state
}

// tidy copies the artifacts that this member keeps for others. If complete is true, wanted
// covers everything that is installed, and the other artifacts are deleted.
func (m *Member) tidy(ctx context.Context, wanted *donav1.SyncPluginsReply, complete bool) {
	keep := map[string]bool{}
	retain := func(version *donav1.SignedPlugin) {
		// A key may have been removed by mistake, and this may be the only copy.
		manifest, _ := lock.ParseManifest(version) // nil if absent
		for _, a := range manifest.GetArtifacts() {
			keep[m.Dir.artifact(a.Digest)] = true
			if _, err := os.Stat(m.Dir.artifact(a.Digest)); err == nil || !m.Mirror {
				continue
			}
			if _, err := m.Dir.Verify(version); err == nil {
				_ = m.attempt(a.Digest, func() error { return m.Dir.fetch(ctx, a, m.Cluster) }) // logged
			}
		}
	}
	for _, pin := range wanted.Pins {
		retain(pin.Current)
		retain(pin.Previous)
		for _, version := range pin.Older {
			retain(version)
		}
	}
	pinned := maps.Clone(keep)
	for _, task := range wanted.Tasks {
		retain(task.Trial)
	}
	err := os.RemoveAll(m.Dir.path(stageDir))
	if complete {
		err = errors.Join(err, m.Dir.prune(keep, pinned))
	}
	if err != nil {
		m.Logger.Warn("cannot delete unused plugin files", "error", err)
	}
}

type failure struct {
	err   error
	at    time.Time
	delay time.Duration
}

// attempt runs do, with exponential backoff for each key. While it waits, it returns the
// last error.
func (m *Member) attempt(key any, do func() error) error {
	last := m.failures[key]
	if time.Since(last.at) < last.delay {
		return last.err
	}
	err := do()
	if delete(m.failures, key); err != nil {
		m.failures[key] = failure{err, time.Now(), backoff.Double(last.delay, minRetry, maxRetry)}
		m.Logger.Error("cannot update a cluster plugin; will retry", "error", err)
	}
	return err
}
