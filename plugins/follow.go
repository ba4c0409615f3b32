package plugins

import (
	"errors"
	"fmt"
	"maps"
	"time"
)

// Following files: a plugin in use is reloaded when what would run at its next
// start is not what runs.

// followEvery is how often files are looked at. A change counts when two looks in a
// row see the same, so that a file is not run that is still being written.
const followEvery = time.Second

// A sight is what somebody saw who looked at a plugin's file.
type sight struct {
	path, version, digest string
	refusal               string // why it would not run; empty = it would
	removed               bool
}

func sightOf(f File) sight { return sight{path: f.Path, version: f.Version, digest: f.Digest} }

func (s *supervisor) look() sight {
	file, err := s.host.options.Catalog.Look(s.id)
	if err != nil {
		return sight{refusal: clip(err.Error(), 512), removed: errors.Is(err, ErrNotInstalled)}
	}
	return sightOf(file)
}

// follow polls the files and pins of plugins until the host stops.
func (h *Host) follow() {
	tick := time.NewTicker(followEvery)
	defer tick.Stop()
	var examined map[ID]string
	for {
		if now := h.unidentified(h.adoptPinned()); !maps.Equal(now, examined) && h.lookAfterChange() {
			examined = now
		}
		for _, s := range h.all() {
			s.mu.Lock()
			fromFile, wanted := s.origin == SourceFile && !s.gone, s.wanted
			s.mu.Unlock()
			if fromFile && wanted {
				s.follow()
			} else if fromFile {
				s.followUnused()
			}
			s.retrySwitch()
			s.followReadable()
		}
		select {
		case <-tick.C:
		case <-h.ctx.Done():
			return
		}
	}
}

// adoptPinned adds newly pinned plugins, so that a pin is recorded before the next replaces it.
// It returns the catalog's list, for which nothing is run.
func (h *Host) adoptPinned() (all []ID) {
	if _, versioned := h.options.Catalog.(versionedCatalog); !versioned {
		return nil
	}
	h.applyList(nil, func(listed []ID) {
		all = listed
		for _, id := range listed {
			if _, known := h.known(id); !known && id.Kind != KindUnknown {
				h.add(h.fromCatalog(id))
				h.notices.notify()
			}
		}
	})
	return all
}

// unidentified returns, for each listed file that has no running plugin of its own, the reason.
// The result changes when such a file is added, replaced or deleted.
func (h *Host) unidentified(listed []ID) map[ID]string {
	reasons := map[ID]string{}
	for _, id := range listed {
		if s, known := h.known(id); known && s.origin == SourceBuiltin {
			reasons[id] = string(SourceBuiltin)
		} else if id.Kind == KindUnknown {
			_, err := h.options.Catalog.Look(id)
			reasons[id] = fmt.Sprint(err)
		}
	}
	return reasons
}

// followUnused records the first pin of an unused plugin. It starts the plugin when the pin
// changes, so that a bad version is reported now instead of at its first use.
func (s *supervisor) followUnused() {
	file, err := s.host.options.Catalog.Look(s.id)
	switch _, accepted := s.host.accepted.get(s.id); {
	case err == nil && file.Dropped:
		s.inspect()
	case errors.Is(err, ErrNotInstalled), err == nil && accepted == "":
		s.host.accepted.set(s.id, file)
	case err == nil && file.Version != "" && file.Digest != accepted:
		s.want()
	}
}

// retrySwitch repeats a failed reload when it is due. The cause may have been temporary,
// or the rejected configuration may have changed.
func (s *supervisor) retrySwitch() {
	s.mu.Lock()
	due := s.current != nil && !s.following && !s.unfound && !s.failed.retry.IsZero() && time.Now().After(s.failed.retry)
	pinned := sightOf(s.file)
	s.mu.Unlock()
	if due {
		s.reloadFor(pinned)
	}
}

// uninstall stops a plugin that was removed.
func (s *supervisor) uninstall() {
	s.logger.Info("plugin was removed; stopping it")
	s.host.forget(s, true)
	s.host.accepted.set(s.id, File{})
	if _, configured := (*s.host.settings.Load())[s.id]; configured {
		s.host.add(s.host.fromCatalog(s.id))
	}
	s.host.notices.notify()
}

// follow looks at the plugin's file, and begins a reload when it has changed since
// the last start, or can be started by now. One that would be refused changes
// nothing but what operators are told.
func (s *supervisor) follow() {
	now := s.look()
	s.mu.Lock()
	steady := s.seen == now
	s.seen = now
	serving := s.current != nil
	changed := s.unfound || now != sightOf(s.file)
	if serving && now == sightOf(s.current.file) {
		reverted := s.failed.cause != "" && s.failed.digest != now.digest
		changed = reverted && !s.current.hasSettings(s.processConfig())
		if h := s.current.health.Load(); reverted && !changed {
			s.file, s.failed, s.unfound = s.current.file, failedSwitch{}, false
			s.setLocked(h.state(), h.reason)
		}
	}
	ran := s.starts > 0
	busy := s.following || s.state == StateStarting || s.state == StateDraining
	s.mu.Unlock()
	switch {
	case !steady || busy:
	case now.refusal == "":
		s.remark("")
		if changed {
			s.reloadFor(now)
		}
	case now.removed && ran:
		s.uninstall()
	case serving:
		s.remark("will be rejected at its next start: " + now.refusal)
	default:
		s.refused(now.refusal)
	}
}

// remark notes what an operator should know besides the state.
func (s *supervisor) remark(note string) {
	s.mu.Lock()
	changed := s.note != note
	s.note = note
	s.mu.Unlock()
	if changed {
		s.host.notices.notify()
		if note != "" {
			s.logger.Error(note)
		}
	}
}

// refused keeps the reason of a plugin that has nothing to start true.
func (s *supervisor) refused(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == StateRejected && s.unfound {
		s.setLocked(StateRejected, why)
	}
}

// reloadFor has the plugin reloaded, and does not wait for it.
func (s *supervisor) reloadFor(now sight) {
	s.mu.Lock()
	s.following = true
	s.mu.Unlock()
	s.logger.Info("reloading the plugin", "file", now.path, "digest", now.digest)
	s.host.background.Go(func() {
		_ = s.host.Reload(s.host.ctx, s.id.Kind, s.id.Name) // the loop has logged why it failed
		s.mu.Lock()
		s.following = false
		s.mu.Unlock()
	})
}
