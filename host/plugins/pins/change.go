package pins

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxPins    = 1024 // including removals, which are kept for members that are down
	maxTasks   = 64
	maxEarlier = 4 // versions that are kept for a rollback
	// taskLifetime ends the tasks of a host that stopped before it could.
	taskLifetime = 2 * phaseWait
	finishWait   = 10 * time.Second
)

func (s *Service) update(ctx context.Context, fn func(store.Tx) error) error {
	return audit.Guard(s.Store).Update(ctx, store.Hard, fn)
}

// editTasks drops the tasks that match, adds one if it is not nil, and reports whether any matched.
func editTasks(tx store.Tx, drop func(*donav1.PluginTask) bool, add *donav1.PluginTask) (dropped bool, err error) {
	tasks, err := loadTasks(tx)
	if err != nil {
		return false, err
	}
	dropped = slices.ContainsFunc(tasks, drop)
	if tasks = slices.DeleteFunc(tasks, drop); add != nil {
		if len(tasks) >= maxTasks {
			return false, refusal.New(refusal.Exhausted, "%d plugin changes are in progress; try again later", len(tasks))
		}
		add.ExpiresMs = tx.Now().Add(taskLifetime).UnixMilli()
		tasks = append(tasks, add)
	}
	return dropped, store.Save(tx, tasksKey, &statev1.PluginTasks{Tasks: tasks})
}

func trialsOf(name string) func(*donav1.PluginTask) bool {
	return func(t *donav1.PluginTask) bool { return t.Trial != nil && t.Name == name }
}

func savePin(tx store.Tx, pin *donav1.PluginPin) error {
	pin.Revision, pin.ChangedMs = tx.Revision(), tx.Now().UnixMilli()
	return cmp.Or(store.Save(tx, pinKey(pin.Name), pin), tx.IndexPut(pinIndex, pin.Name, 0))
}

// record audits an event of a plugin version. p may be nil.
func (s *Service) record(tx store.Tx, event, actor, name string, p *donav1.SignedPlugin, reason string) error {
	detail := map[string]string{"name": name, "reason": line.Of(reason, 1024)}
	if m, err := lock.ParseManifest(p); err == nil {
		var digests []string
		for _, a := range m.Artifacts {
			digests = append(digests, a.Platform+"="+a.Digest)
		}
		detail["plugin_kind"], detail["version"], detail["digest"], detail["key_id"] = m.Kind, m.Version, strings.Join(digests, ","), lock.KeyID(p.PublicKey)
	}
	return s.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: event, Actor: actor, Detail: detail})
}

// verify requires that this host trusts a plugin.
func (s *Service) verify(p *donav1.SignedPlugin) (*donav1.PluginManifest, error) {
	m, err := s.Dir.Verify(p)
	if errors.Is(err, lock.ErrUntrusted) {
		return nil, refusal.New(refusal.Precondition, "host %s: %v", s.HostID, err)
	} else if err != nil {
		return nil, refusal.New(refusal.Invalid, "%v", err)
	}
	return m, nil
}

// Install pins a version whose artifacts this host has, unless they have a URL.
func (s *Service) Install(ctx context.Context, actor string, p *donav1.SignedPlugin, force bool) (*donav1.ChangePluginPinReply, error) {
	m, err := s.verify(p)
	if err != nil {
		return nil, err
	}
	for _, a := range m.Artifacts {
		if err := s.Dir.CheckUploaded(a); err != nil && a.Url == "" {
			return nil, refusal.New(refusal.Precondition, "%v; install the plugin again", err)
		}
	}
	return s.change(ctx, actor, "install", m.Name, force, func(pin *donav1.PluginPin) (*donav1.SignedPlugin, error) {
		for _, known := range []*donav1.SignedPlugin{pin.GetCurrent(), pin.GetPrevious()} {
			old, _ := lock.ParseManifest(known) // nil if absent
			if old != nil && old.Kind != m.Kind {
				return nil, refusal.New(refusal.AlreadyExists, "%s is pinned with the kind %s; remove it first, or choose another name", m.Name, old.Kind)
			}
			for _, a := range old.GetArtifacts() {
				if now := lock.ArtifactFor(m, a.Platform); old.Version == m.Version && now != nil && now.Digest != a.Digest {
					return nil, refusal.New(refusal.AlreadyExists, "version %s of %s already exists with different contents; increase the version", m.Version, m.Name)
				}
			}
		}
		return p, nil
	})
}

// Rollback pins an earlier version. target is NAME@VERSION, or NAME for the previous one.
func (s *Service) Rollback(ctx context.Context, actor, target string, force bool) (*donav1.ChangePluginPinReply, error) {
	name, version, named := strings.Cut(target, "@")
	return s.change(ctx, actor, "rollback", name, force, func(pin *donav1.PluginPin) (*donav1.SignedPlugin, error) {
		kept := keptVersions(pin)
		i := slices.Index(versionNames(kept...), version)
		switch {
		case pin.GetCurrent() == nil:
			return nil, notPinned(name)
		case named && i < 0:
			return nil, refusal.New(refusal.Precondition, "cluster plugin %s has no version %.64q; it has %s", name, version, strings.Join(versionNames(kept...), ", "))
		case named:
			return kept[i], nil
		case pin.Previous == nil:
			return nil, refusal.New(refusal.Precondition, "cluster plugin %s has no previous version", name)
		}
		return pin.Previous, nil
	})
}

// keptVersions lists the versions of a pin, most recently used first.
func keptVersions(pin *donav1.PluginPin) []*donav1.SignedPlugin {
	all := append([]*donav1.SignedPlugin{pin.GetCurrent(), pin.GetPrevious()}, pin.GetOlder()...)
	return slices.DeleteFunc(all, func(p *donav1.SignedPlugin) bool { return p == nil })
}

func versionNames(versions ...*donav1.SignedPlugin) (names []string) {
	for _, p := range versions {
		m, _ := lock.ParseManifest(p) // nil if corrupt
		names = append(names, m.GetVersion())
	}
	return names
}

func notPinned(name string) error {
	return refusal.New(refusal.NotFound, "%s is not a cluster plugin; see dona plugin list", name)
}

// change has the members try the version that choose returns, and pins it if they accept it.
func (s *Service) change(ctx context.Context, actor, action, name string, force bool, choose func(*donav1.PluginPin) (*donav1.SignedPlugin, error)) (*donav1.ChangePluginPinReply, error) {
	if force {
		action = "forced " + action
	}
	// A rollback may be away from a version that wrongly passes everything, so its results only warn.
	task := &donav1.PluginTask{Id: rand.Text(), Name: name, Force: force || action == "rollback"}
	var pin *donav1.PluginPin // as it will be
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	// A cancelled update may still commit, which would leave the trial behind until it expires.
	begin, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishWait)
	defer cancel()
	err := s.update(begin, func(tx store.Tx) error {
		old, loadErr := loadPin(tx, name)
		all, err := tx.Scan(pinIndex, 0, 0, 0)
		if err := cmp.Or(loadErr, err); err != nil {
			return err
		} else if old == nil && len(all) >= maxPins {
			return refusal.New(refusal.Exhausted, "the limit of %d plugin names is reached", maxPins)
		}
		if task.Trial, err = choose(old); err != nil {
			return err
		}
		m, err := lock.ParseManifest(task.Trial)
		if err != nil {
			return refusal.New(refusal.Precondition, "%v", err)
		}
		task.Kind, pin = m.Kind, &donav1.PluginPin{Kind: m.Kind, Name: name, Current: task.Trial}
		earlier := slices.DeleteFunc(keptVersions(old), func(p *donav1.SignedPlugin) bool { return versionNames(p)[0] == m.Version })
		if len(earlier) > 0 {
			pin.Previous, pin.Older = earlier[0], earlier[1:min(len(earlier), maxEarlier)]
		}
		_, err = editTasks(tx, trialsOf(name), task)
		return cmp.Or(err, s.record(tx, "plugin.trial", actor, name, task.Trial, action))
	})
	if err != nil {
		return nil, err
	}
	results, interrupted := s.await(ctx, task.Kind, ofTask(task.Id), "")
	accepted := interrupted == nil && anyIn(results, stateOK) && (force || !anyIn(results, stateFailed))
	event := "plugin.pin"
	if !accepted {
		event, action = "plugin.reject", action+" failed"
	}
	var warnings []string
	for _, m := range results {
		if m.State != stateOK || m.Detail != "" {
			action += "; " + m.Member + ": " + cmp.Or(m.Detail, "interrupted")
		}
		if m.State == stateOK && m.Detail != "" {
			warnings = append(warnings, m.Member+": "+m.Detail)
		}
	}
	finish, cancel := context.WithTimeout(context.WithoutCancel(ctx), finishWait)
	defer cancel()
	err = s.update(finish, func(tx store.Tx) error {
		// Every other change of this pin drops the task, so its presence shows that there was none.
		current, err := editTasks(tx, func(t *donav1.PluginTask) bool { return t.Id == task.Id }, nil)
		if err == nil && !current {
			return refusal.New(refusal.Aborted, "a later change of %s replaced this one", name)
		} else if err == nil && accepted {
			err = savePin(tx, pin)
		}
		return cmp.Or(err, s.record(tx, event, actor, name, task.Trial, action))
	})
	if err := cmp.Or(interrupted, err); err != nil {
		return nil, err
	} else if !accepted {
		return &donav1.ChangePluginPinReply{Plugin: describe(&donav1.PluginPin{Kind: pin.Kind, Name: name, Current: pin.Current}, results)}, nil
	}
	return s.confirm(ctx, pin, warnings...)
}

// confirm waits for the members to follow a saved pin.
func (s *Service) confirm(ctx context.Context, pin *donav1.PluginPin, warnings ...string) (*donav1.ChangePluginPinReply, error) {
	members, err := s.await(ctx, pin.Kind, ofPin(pin), "")
	if err != nil {
		members = []*donav1.PluginMember{{Member: "all", State: stateUnconfirmed, Detail: line.Of(err.Error(), 512)}}
	}
	s.refreshAlarms(ctx)
	return &donav1.ChangePluginPinReply{Applied: true, Plugin: describe(pin, members), Warnings: warnings}, nil
}

// Remove replaces a pin with a removal. With force, it also removes a plugin that is in use
// or whose pin is lost.
func (s *Service) Remove(ctx context.Context, actor, name string, force bool) (*donav1.ChangePluginPinReply, error) {
	var old *donav1.PluginPin
	if err := s.Store.View(ctx, func(tx store.ReadTx) (err error) { old, err = loadPin(tx, name); return err }); err != nil {
		return nil, err
	}
	reason := "forced removal"
	if !force {
		if old == nil {
			return nil, notPinned(name)
		}
		uses, err := s.Configs(ctx, plugins.ID{Kind: plugins.Kind(old.Kind), Name: name})
		if err != nil {
			return nil, err
		} else if reason = "removal"; len(uses) > 0 {
			return nil, refusal.New(refusal.Precondition, "%s is used by the %s (distinct configurations: %d); change them first, or use --force", name, uses[0].ID, len(uses))
		}
	}
	pin := &donav1.PluginPin{Kind: old.GetKind(), Name: name, Removed: true}
	if err := s.update(ctx, func(tx store.Tx) error {
		_, err := editTasks(tx, trialsOf(name), nil)
		return cmp.Or(err, savePin(tx, pin), s.record(tx, "plugin.unpin", actor, name, old.GetCurrent(), reason))
	}); err != nil {
		return nil, err
	}
	return s.confirm(ctx, pin)
}

// ReloadOthers has every member but this host reload a plugin, and returns their results.
// The caller audits it.
func (s *Service) ReloadOthers(ctx context.Context, id plugins.ID) ([]*donav1.PluginMember, error) {
	task := &donav1.PluginTask{Id: rand.Text(), Kind: string(id.Kind), Name: id.Name, SkipMember: s.self()}
	edit := func(add *donav1.PluginTask) error {
		return s.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
			_, err := editTasks(tx, func(t *donav1.PluginTask) bool { return t.Id == task.Id }, add)
			return err
		})
	}
	if err := edit(task); err != nil {
		return nil, err
	}
	results, err := s.await(ctx, task.Kind, ofTask(task.Id), s.self())
	if err == nil && !anyIn(results, stateUnconfirmed) { // a late member can still reload
		_ = edit(nil) // the task also expires
	}
	return results, err
}
