package sharedenv

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// LostSettings returns a warning if a rollout, which may be nil, undoes variables of the stable
// version's own file. It returns none if this machine's files are unreadable, as they are without root.
func LostSettings(r *donav1.RolloutStatus) []string {
	rejected := r.GetState() == donav1.RolloutStatus_STATE_ROLLED_BACK || r.GetState() == donav1.RolloutStatus_STATE_ABORTED
	if r == nil || rejected {
		return nil
	}
	service, stable, canary := r.GetService(), r.GetStableVariant(), r.GetCanaryVariant()
	names := lostVariables(os.DirFS("/etc/dona"), service, stable, canary)
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%[3]s loses the value of %[4]s in /etc/dona/%[1]s@%[2]s.env; "+
		"unless you intend that, copy it to /etc/dona/%[1]s@%[3]s.env, and run: systemctl restart %[1]s@%[3]s",
		service, stable, canary, strings.Join(names, ", "))}
}

func lostVariables(dir fs.FS, service, stable, canary string) (names []string) {
	shared, sharedErr := readSettings(dir, service+".env")
	old, oldErr := readSettings(dir, service+"@"+stable+".env")
	next, nextErr := readSettings(dir, service+"@"+canary+".env")
	if errors.Join(sharedErr, oldErr, nextErr) != nil {
		return nil
	}
	delete(old.variables, envflags.Test) // it belongs to one version's content
	// An older file was copied from an earlier version, as when two releases overlap.
	outdated := next.modified.Before(old.modified)
	for name, want := range old.variables {
		got, found := next.variables[name]
		if found && !outdated {
			continue // another value is deliberate
		}
		if !found {
			got, found = shared.variables[name]
		}
		if !found || got.Value != want.Value {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

type settings struct {
	variables map[string]envflags.Assignment
	modified  time.Time
}

// readSettings treats a missing file as empty.
func readSettings(dir fs.FS, name string) (settings, error) {
	info, err := fs.Stat(dir, name)
	if errors.Is(err, fs.ErrNotExist) {
		return settings{}, nil
	}
	if err != nil {
		return settings{}, err
	}
	text, err := fs.ReadFile(dir, name)
	return settings{envflags.ParseFile(string(text)), info.ModTime()}, err
}
