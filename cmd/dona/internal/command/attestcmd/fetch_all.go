package attestcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/residency/attestset"
)

// partialDir returns where a set is until its fetch is complete.
func partialDir(dir string) string {
	parent, name := filepath.Split(filepath.Clean(dir))
	return filepath.Join(parent, "."+name+".partial")
}

func fetchAll(a *cliapp.App, c *cliapp.Conn, dir string, request attestset.Request) error {
	partial := partialDir(dir)
	if err := os.Mkdir(partial, 0o700); err != nil && !os.IsExist(err) {
		return writeError(err)
	}
	var progress atomic.Pointer[string]
	progress.Store(new("fetching the index and the totals"))
	request.Progress = func(done, chains int) { progress.Store(new(fmt.Sprintf("fetched %d of %d chains", done, chains))) }
	var got *attestset.Fetched
	if err := a.BusyFunc(func() string { return *progress.Load() }, func() (err error) {
		got, err = attestset.Fetch(c.Ctx, hostSource{c}, partial, request)
		return err
	}); err != nil {
		_ = os.Remove(partial) // only if it is empty
		return withResumeHint(fetchFailure(err), partial)
	}
	if err := os.Rename(partial, dir); err != nil {
		return writeError(err)
	}
	got.Dir = dir
	lines := []string{fmt.Sprintf("wrote %s: all chains (chains: %d, entries: %d), not verified yet", dir, len(got.Chains), got.Entries)}
	if got.Resumed {
		began := time.UnixMilli(got.IssuedMS).UTC().Format(time.RFC3339)
		lines = append(lines, "resumed the fetch that began at "+began+"; it has nothing that was recorded later")
	}
	for i, chain := range got.Chains {
		if chain.Dir != "" {
			got.Chains[i].Dir = filepath.Join(dir, chain.Dir)
		}
		lines = append(lines, warnings(chain, chain.Service+": ")...)
	}
	return a.PrintResult(got, append(lines, fmt.Sprintf("next: dona attest verify %s --key PEM --html FILE", dir))...)
}

func withResumeHint(err error, partial string) error {
	if failed, ok := errors.AsType[*cliapp.Error](err); ok && attestset.Unfinished(partial) {
		failed.Message += "; repeat the command to resume, or delete " + partial + " to start over"
	}
	return err
}
