package plugins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"
)

// firstRetry is the shortest wait before a failed switch is tried again. The wait grows
// with the age of the failure, up to Limits.QuarantineFor.
const firstRetry = 5 * time.Second

// A failedSwitch records why the pinned version or the current settings are not running.
type failedSwitch struct {
	cause        string // empty: there is no failure
	digest       string // of the file that failed; empty if none was found
	since, retry time.Time
}

// launch starts the next generation without publishing it. old is the serving one, if any.
// If the pinned version fails, the result is the accepted version, with heldBack set.
func (s *supervisor) launch(ctx context.Context, old *generation) (g *generation, err error) {
	file, err := s.find()
	s.mu.Lock()
	if s.unfound = err != nil; err == nil {
		s.file = file
	} else {
		err = permanent("%w", err)
	}
	failed := s.failed
	s.failed.retry = time.Time{}
	s.mu.Unlock()

	previous, canFallBack := s.previous(file)
	switch {
	case err != nil:
	case canFallBack && old == nil && s.asked == nil && failed.digest == file.Digest && time.Now().Before(failed.retry):
		file.close() // after a crash, do not delay the restart for a version that has failed
		err = errors.New(failed.cause)
	default:
		if g, err = s.start(ctx, file); err == nil && (canFallBack || old != nil && old.file.Digest != file.Digest) {
			if err = s.acceptsUses(ctx, g); err != nil {
				g.discard()
				g = nil
			}
		}
	}
	if ctx.Err() == nil {
		s.noteSwitch(file, err)
	}
	if err == nil || !canFallBack || ctx.Err() != nil || old != nil && old.hasSettings(s.processConfig()) {
		previous.close()
		return g, err
	}
	heldBack := err
	if g, err = s.start(ctx, previous); err != nil {
		// Not wrapped: even if one failure is permanent, the other version may start later.
		return nil, fmt.Errorf("%s; the previous version %s failed too: %s", heldBack.Error(), previous.Version, err.Error())
	}
	g.heldBack = fmt.Errorf("keeping version %s: %w", previous.Version, heldBack)
	s.logger.Error("the pinned version failed; starting the previous one", "version", previous.Version, "reason", heldBack)
	return g, nil
}

func (g *generation) hasSettings(c PluginConfig) bool { return reflect.DeepEqual(g.config, c) }

// previous returns a verified copy of the accepted version, unless that is the pinned one
// or is no longer installed.
func (s *supervisor) previous(pinned File) (File, bool) {
	catalog, versioned := s.host.options.Catalog.(versionedCatalog)
	version, digest := s.host.accepted.get(s.id)
	if !versioned || s.origin != SourceFile || digest == "" || digest == pinned.Digest {
		return File{}, false
	}
	file, err := catalog.FindVersion(s.id, version, digest)
	return file, err == nil
}

// noteSwitch records the result of starting file.
func (s *supervisor) noteSwitch(file File, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.failed = failedSwitch{}
		return
	}
	now, since := time.Now(), s.failed.since
	if since.IsZero() || s.failed.digest != file.Digest {
		since = now
	}
	wait := min(max(now.Sub(since), firstRetry), s.host.options.Limits.QuarantineFor)
	s.failed = failedSwitch{cause: clip(err.Error(), 512), digest: file.Digest, since: since, retry: now.Add(wait)}
	s.failures.note(s.failed.cause)
}

// acceptsUses checks a new version against Options.InUse.
func (s *supervisor) acceptsUses(ctx context.Context, g *generation) error {
	if s.host.options.InUse == nil {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, g.limits.Configure)
	defer cancel()
	uses, err := s.host.options.InUse(limited, s.id)
	if err != nil {
		return fmt.Errorf("the configurations in use are not known: %w", err)
	}
	return s.accepts(ctx, g, uses)
}

// accepts returns an error for the first configuration that g rejects. It skips those that
// the serving process rejects too, because switching cannot break them.
func (s *supervisor) accepts(ctx context.Context, g *generation, uses []Instance) error {
	s.mu.Lock()
	serving := s.current
	s.mu.Unlock()
	validate := func(g *generation, in Instance) ([]Violation, error) {
		ctx, cancel := context.WithTimeout(ctx, g.limits.Configure)
		defer cancel()
		return g.configure(ctx, Instance{ID: "validate", Config: in.Config}, true)
	}
	seen := map[string]bool{}
	for _, in := range uses {
		key := InstanceFor("", in.Config).ID
		if seen[key] {
			continue
		}
		seen[key] = true
		bad, err := validate(g, in)
		if err != nil {
			return fmt.Errorf("version %s failed to validate the %s: %s", g.description.version, in.ID, g.said(err))
		}
		if len(bad) == 0 {
			continue
		}
		if serving != nil {
			if already, _ := validate(serving, in); len(already) > 0 {
				continue
			}
		}
		// The new schema may not mark the same fields as secret, and violations quote values.
		s.mu.Lock()
		secrets := inlineSecrets(cmp.Or(s.schema, allSecret), in.Config)
		s.mu.Unlock()
		return fmt.Errorf("version %s rejects the %s: %s", g.description.version, in.ID, HideSecrets(WithSecrets(ctx, secrets...), bad[0].String()))
	}
	return nil
}

// Sync applies the catalog's current answer for a plugin immediately: it adds a new plugin,
// reloads one whose file changed, and stops one that was removed.
func (h *Host) Sync(ctx context.Context, id ID) error {
	h.syncing.Lock()
	h.syncs++
	h.syncing.Unlock()
	file, err := h.options.Catalog.Look(id)
	s, ok := h.known(id)
	switch {
	case errors.Is(err, ErrNotInstalled):
		if ok && s.origin == SourceFile {
			s.uninstall()
		}
		return nil
	case err != nil:
		return err
	case !ok:
		h.add(h.fromCatalog(id))
		h.notices.notify()
		return nil
	case s.origin != SourceFile:
		return fmt.Errorf("plugin %s is built in or attached, so its file is ignored; see override_builtin", id)
	}
	s.inspect()
	s.mu.Lock()
	running := s.current != nil && sightOf(s.current.file) == sightOf(file)
	s.mu.Unlock()
	if running {
		return nil
	}
	return h.Reload(ctx, id.Kind, id.Name)
}
