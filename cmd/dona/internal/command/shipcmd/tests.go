package shipcmd

import (
	"cmp"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
)

// chooseTests gives the draft its test command, and says what follows from that. It never prints a
// command, which may have a password.
func (r *release) chooseTests(draft *ship.Draft) error {
	stable := r.history.Stable
	requested := cmp.Or(r.test, r.changes[envflags.Test])
	command, err := draft.SetTest(requested, stable)
	if err != nil {
		return err
	}
	switch {
	case r.skipChecks != "":
	case command != "" && stable == "" && !r.site.Joined():
		r.note("the tests are skipped, because there is no stable version to compare with")
	case command != "" && requested == "":
		r.note("keep the --test command of " + stable + ", which has the same content")
	case command == "":
		return r.warnAboutLostTests()
	}
	return nil
}

// warnAboutLostTests also covers the version of the latest rollout, which its tests may have stopped.
func (r *release) warnAboutLostTests() error {
	versions := []string{r.history.Stable}
	if !r.site.Joined() {
		reply, err := r.conn.StatusIfExists(r.service)
		if err != nil {
			return err
		}
		versions = append(versions, reply.GetRollout().GetCanaryVariant())
	}
	for _, name := range versions {
		command, err := r.site.TestCommand(name)
		if err != nil {
			return err
		}
		if command != "" {
			r.app.Warnf("this version is released without tests, although %s had them; to run them, pass --test again", name)
			break
		}
	}
	return nil
}
