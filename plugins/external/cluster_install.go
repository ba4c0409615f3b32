package external

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/text/atomicfile"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A trial is a version that started, and the configurations that it accepted.
type trialInput struct {
	manifest *donav1.PluginManifest
	configs  []plugins.Instance
}

func (t trialInput) equal(other trialInput) bool {
	return proto.Equal(t.manifest, other.manifest) &&
		slices.EqualFunc(t.configs, other.configs, func(a, b plugins.Instance) bool { return proto.Equal(a.Config, b.Config) })
}

// A staged version is unpacked in the staging directory and has passed its trial.
type staged struct {
	id      plugins.ID
	program string     // path
	entry   lock.Entry // of a plugin
	command Command    // of a command
}

// stage fetches, unpacks and validates a verified version. If it starts a plugin, it calls use.
// The result is valid until the next call.
func (m *Member) stage(ctx context.Context, manifest *donav1.PluginManifest, use func(*plugins.Candidate)) (s staged, err error) {
	d, artifact := m.Dir, lock.ArtifactFor(manifest, Platform)
	if artifact == nil {
		return s, fmt.Errorf("version %s has no artifact for the platform %s", manifest.Version, Platform)
	}
	s.id = plugins.ID{Kind: plugins.Kind(manifest.Kind), Name: manifest.Name}
	entry := manifest.Name
	if manifest.Kind == lock.KindCommand {
		entry = manifest.Program
	}
	s.program = d.path(stageDir, manifest.Name, manifest.Version, Platform, entry)
	if err := cmp.Or(os.RemoveAll(d.path(stageDir)), d.fetch(ctx, artifact, m.Cluster)); err != nil {
		return s, err
	}
	if err := lock.Unpack(d.artifact(artifact.Digest), filepath.Dir(s.program), entry); err != nil {
		return s, err
	}
	if platform, err := lock.ProgramPlatform(s.program); err != nil || platform != lock.AnyPlatform && platform != Platform {
		return s, cmp.Or(err, fmt.Errorf("the program is built for the platform %s, not %s", platform, Platform))
	}
	stage, err := Open(Options{Dir: d.path(stageDir), Unpinned: true})
	if err != nil {
		return s, err
	}
	defer func() { _ = stage.Close() }()
	if manifest.Kind == lock.KindCommand { // validated, but not run: it has no startup protocol
		s.command = Command{Name: manifest.Name, Args: manifest.Args, Env: manifest.Env}
		for _, network := range manifest.Networks {
			s.command.Networks = append(s.command.Networks, netip.MustParsePrefix(network)) // validated with the manifest
		}
		s.command, err = stage.InstallCommand(ctx, s.program, s.command)
		return s, cmp.Or(err, checkInterpreter(s.program))
	}
	configs, err := m.Cluster.Configs(ctx, s.id)
	if err != nil {
		return s, fmt.Errorf("cannot read the configurations in use: %w", err)
	}
	file, err := stage.Find(s.id)
	if err != nil {
		return s, err
	}
	file.Version = manifest.Version
	s.entry = lock.Entry{Name: manifest.Name, Version: manifest.Version, Kind: manifest.Kind, Platforms: map[string]string{Platform: file.Digest}}
	if t := (trialInput{manifest, configs}); t.equal(m.lastTrial) {
		file.Program.Close()
	} else if err = m.Host.TryCandidate(ctx, s.id, file, configs, use); err == nil {
		m.lastTrial = t
	}
	return s, err
}

// install switches to a verified version if it passes its trial. The local pin is written
// last, so a failure or crash leaves the previous version in place.
func (m *Member) install(ctx context.Context, p *donav1.SignedPlugin, manifest *donav1.PluginManifest, old installation) error {
	s, err := m.stage(ctx, manifest, func(*plugins.Candidate) {})
	m.lastTrial = trialInput{}
	if err != nil {
		return err
	}
	if old.plugin != nil && old.id != s.id { // this member missed a removal
		if err := m.remove(ctx, old); err != nil {
			return err
		}
	}
	d, record := m.Dir, m.Dir.manifestFile(s.id.Name, s.entry)
	if s.id.Kind == lock.KindCommand {
		record = d.manifestFile(s.id.Name, s.command)
	}
	data, err := proto.Marshal(p)
	if err := cmp.Or(err, atomicfile.Write(record, data)); err != nil {
		return err
	}
	if s.id.Kind == lock.KindCommand {
		_, err = d.catalog.InstallCommand(ctx, s.program, s.command)
	} else {
		err = m.switchTo(ctx, s)
	}
	if err != nil {
		return err
	}
	m.deleteOthers(d.path(manifestsDir), s.id.Name+"@*", filepath.Base(record))
	m.deleteOthers(d.path(s.id.Name), "*", manifest.Version)
	return nil
}

func (m *Member) switchTo(ctx context.Context, s staged) error {
	d := m.Dir
	before, err := d.catalog.Pins()
	if err != nil {
		return err
	}
	if file, err := d.catalog.Look(s.id); err == nil && file.Version == s.entry.Version && file.Digest == s.entry.Platforms[Platform] {
		return nil // only the signature is new
	}
	target := d.path(s.id.Name, s.entry.Version)
	if err := cmp.Or(os.RemoveAll(target), os.MkdirAll(d.path(s.id.Name), 0o700), os.Rename(d.path(stageDir, s.id.Name, s.entry.Version), target)); err != nil {
		return err
	}
	if err := lock.Write(d.catalog.LockPath(), before.With(s.entry)); err != nil || m.overridden(s.id) != "" {
		return err
	}
	if err := m.Host.Sync(ctx, s.id); err != nil {
		return errors.Join(err, lock.Write(d.catalog.LockPath(), before))
	}
	return nil
}

// deleteOthers deletes the entries of dir that match pattern, except keep.
func (m *Member) deleteOthers(dir, pattern, keep string) {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return name == keep }) {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			m.Logger.Warn("cannot delete an old plugin version", "error", err)
		}
	}
}

func (m *Member) remove(ctx context.Context, in installation) error {
	defer m.stop(ctx, in.id)
	return m.Dir.remove(ctx, in)
}

// stop tells the supervisor that a plugin is gone. If that fails, its own polling does.
func (m *Member) stop(ctx context.Context, id plugins.ID) {
	if id.Kind != lock.KindCommand {
		_ = m.Host.Sync(ctx, id)
	}
}

// overridden explains what runs instead of a cluster plugin, if anything.
func (m *Member) overridden(id plugins.ID) string {
	if s := m.status(id); s != nil && s.Source != string(plugins.SourceFile) {
		return "a plugin of the same name with the source " + s.Source + " takes precedence"
	}
	local, err := Open(Options{Dir: m.LocalDir})
	if m.LocalDir == "" || err != nil {
		return ""
	}
	if id.Kind == lock.KindCommand {
		if slices.Contains(local.Commands(), id.Name) {
			return "the local command in " + local.Path() + " takes precedence"
		}
	} else if pins, err := local.Pins(); err != nil {
		return "the local lock file is unreadable: " + err.Error()
	} else if e, ok := pins.Entry(id.Name); ok {
		return "version " + e.Version + " in " + local.LockPath() + " takes precedence"
	}
	return ""
}

func (m *Member) status(id plugins.ID) *donav1.PluginStatus {
	for _, s := range m.Host.Statuses() {
		if s.Kind == string(id.Kind) && s.Name == id.Name {
			return s
		}
	}
	return nil
}
