package shipcmd

import (
	"context"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The warnings in this file name variables, and never print a value.

// warnAboutLostSettings covers the version of the latest rollout if that has not become stable, because
// only the stable version passes its settings on.
func (r *release) warnAboutLostSettings() error {
	if r.site.Joined() {
		return nil
	}
	reply, err := r.conn.StatusIfExists(r.service)
	other := reply.GetRollout().GetCanaryVariant()
	isPromoted := reply.GetRollout().GetState() == donav1.RolloutStatus_STATE_PROMOTED
	if err != nil || isPromoted || slices.Contains([]string{"", r.name, r.history.Stable}, other) {
		return err
	}
	lost, err := r.site.LostVariables(other, r.name)
	lost = slices.DeleteFunc(lost, func(name string) bool {
		_, isRequested := r.changes[name]
		return isRequested
	})
	if len(lost) > 0 {
		r.app.Warnf("%s does not get the value of %s from %s, which is not the stable version; to keep a value, release it again with --env-file",
			r.name, strings.Join(lost, ", "), other)
	}
	return err
}

// warnAboutLostPaths covers a path that was removed from the site's list after the stable version got it.
func (r *release) warnAboutLostPaths() error {
	if r.history.Stable == "" {
		return nil
	}
	lost, err := r.site.LostPaths(r.history.Stable, r.name)
	for _, name := range lost {
		r.app.Warnf("%s does not get the data of %s, which the stable version uses; it stays in %s; to keep using it, pass that path to dona setup %s --persist, and ship again",
			r.name, name, r.site.DataDir(name), r.service)
	}
	return err
}

// warnAboutReturn describes what changes when the traffic leaves a version for this command's.
func (r *release) warnAboutReturn(from string) error {
	if err := r.site.CheckSettings(r.name); err != nil {
		r.app.Warnf("%v", err) // a version that still runs can serve nevertheless
	}
	if from == "" || from == r.name {
		return nil
	}
	changed, err := r.site.ChangedVariables(from, r.name)
	if len(changed) > 0 {
		r.app.Warnf("going back from %s to %s changes %s, also for later versions; to keep a value, release it again with --env-file",
			from, r.name, strings.Join(changed, ", "))
	}
	return err
}

// reportEdits warns about every edit that the serving version does not have.
func (r *release) reportEdits(ctx context.Context) error {
	pending, err := r.site.PendingEdits(ctx, r.name)
	if err != nil {
		return err
	}
	overridden, err := r.site.OverriddenEdits(r.name)
	if err != nil {
		return err
	}
	unshared, err := r.site.UnsharedPaths(r.name)
	if err != nil {
		return err
	}
	r.notLive = slices.Compact(slices.Sorted(slices.Values(slices.Concat(pending, overridden))))
	command := "dona ship " + r.service + " --apply-edits"
	if r.site.Joined() {
		command += " --variant NEW-NAME"
	}
	if len(pending) > 0 {
		names := strings.Replace(strings.Join(pending, ", "), envflags.Run, "the flags of dona setup", 1)
		r.app.Warnf("not live: %s started before the edit of %s; to release that, run: %s", r.name, names, command)
	}
	if len(overridden) > 0 {
		r.app.Warnf("not live: the value of %s in %s, because %s overrides it; release it with --env-file, or delete it from one of those files",
			strings.Join(overridden, ", "), r.site.SharedFile(), r.site.OwnFile(r.name))
	}
	if len(unshared) > 0 {
		r.app.Warnf("not live: %s was installed without --persist %s; to release it with that, run: %s", r.name, strings.Join(unshared, ", "), command)
	}
	return nil
}
