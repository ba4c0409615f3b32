package setup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/text/shellword"
)

// DataRoot is the directory beside a site's versions that has the data of its persistent paths.
const DataRoot = ".persist"

// DataName returns the name of a persistent path's directory in DataRoot.
func DataName(persistent string) string { return strings.ReplaceAll(persistent, "/", "+") }

// PathsWithData lists the paths that have a directory in dataRoot, including those that are no longer
// persistent. An empty directory counts, because a running version can write to it at any time.
func PathsWithData(dataRoot string) (paths []string, err error) {
	entries, err := os.ReadDir(dataRoot)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		paths = append(paths, strings.ReplaceAll(entry.Name(), "+", "/"))
	}
	return paths, err
}

func (p *Plan) dataDir(persistent string) string {
	return path.Join("/srv", p.Settings.Service, DataRoot, DataName(persistent))
}

func isInside(inner, outer string) bool { return strings.HasPrefix(inner, outer+"/") }

// planPersist completes the site's persistent paths, so that the next version loses no data unless the
// request removes its path by name or with none.
func (p *Plan) planPersist() error {
	site, old := p.Settings, p.saved.find(p.Settings.Service)
	if i := slices.IndexFunc(site.Persist, path.IsAbs); i >= 0 && site.Engine == "" {
		return fmt.Errorf("--persist %s is absolute, which requires --engine docker; for a directory, specify a path inside it, such as uploads", site.Persist[i])
	}
	stored, err := PathsWithData(p.machine.path(p.dataDir("")))
	if err != nil {
		return err
	}
	if err := p.checkOverlaps(stored); err != nil {
		return err
	}
	var kept, dropped []string
	for _, name := range old.Persist {
		switch {
		case slices.Contains(site.Persist, name):
		case p.request.removesPath(name), !slices.Contains(stored, name):
			dropped = append(dropped, name)
		case path.IsAbs(name) && site.Engine == "":
			return fmt.Errorf("%s has data in %s, but an absolute path requires --engine docker; to remove the path, add %s", name, p.dataDir(name), unpersistFlag(name))
		default:
			kept = append(kept, name)
		}
	}
	p.reportPersist(kept, dropped)
	if len(kept) > 0 {
		p.Settings.Persist = slices.Sorted(slices.Values(slices.Concat(site.Persist, kept)))
		own := p.next.find(site.Service)
		own.Persist = p.Settings.Persist
		p.next = p.next.with(own)
	}
	joins := p.request.Invite || p.request.Join != nil
	if joins && len(p.Settings.Persist) > 0 {
		p.warnf("each machine has its own data in %s; unless that is only a cache, use shared storage", strings.Join(p.Settings.Persist, " and "))
	}
	return nil
}

func unpersistFlag(name string) string { return "--unpersist " + shellword.Quote(name) }

func (p *Plan) reportPersist(kept, dropped []string) {
	service, root := p.Settings.Service, p.dataDir("")
	for _, name := range kept {
		p.noticef("%s stays persistent, because it has data in %s; to remove it, run: dona setup %s %s", name, p.dataDir(name), service, unpersistFlag(name))
	}
	if len(dropped) > 0 {
		p.noticef("new versions no longer get the persistent path %s", strings.Join(dropped, " and "))
	}
	if len(dropped) > 0 && p.request.SetsPersist {
		p.warnf("--persist replaces the whole list, so new versions no longer get %s; the data stays in %s", strings.Join(dropped, " and "), root)
	}
	for _, name := range p.request.Unpersist {
		if !slices.Contains(p.saved.find(service).Persist, name) {
			p.warnf("%s has no effect, because that path is not persistent", unpersistFlag(name))
		}
	}
}

// checkOverlaps rejects a new path that contains, or is inside, one with data. Each path has its own
// directory, so the application would find an empty one in place of that data.
func (p *Plan) checkOverlaps(stored []string) error {
	before := p.saved.find(p.Settings.Service).Persist
	for _, name := range p.Settings.Persist {
		for _, other := range stored {
			overlaps := isInside(name, other) || isInside(other, name)
			if !overlaps || slices.Contains(before, name) {
				continue
			}
			stays := slices.Contains(before, other) && !p.request.removesPath(other)
			if err := p.checkOverlap(name, other, stays, slices.Contains(stored, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkOverlap accepts a name that has its own data, once the other path is no longer persistent.
func (p *Plan) checkOverlap(name, other string, otherStays, hasOwnData bool) error {
	relation, from, to := "contains", p.dataDir(other), p.dataDir(name)+strings.TrimPrefix(other, name)
	if isInside(name, other) {
		relation, from, to = "is inside", p.dataDir(other)+strings.TrimPrefix(name, other), p.dataDir(name)
	}
	problem := fmt.Sprintf("--persist %s %s %s, whose data is in %s", name, relation, other, p.dataDir(other))
	repeat := "repeat the command"
	if otherStays {
		repeat += " with " + unpersistFlag(other)
	}
	switch hidesFiles := p.machine.hasFiles(from); {
	case hidesFiles && (otherStays || !hasOwnData):
		move := "mv -T " + shellword.Quote(from) + " " + shellword.Quote(to)
		if isInside(other, name) {
			move = fmt.Sprintf("mkdir -p %s && chown -hR --reference=%s %s && %s",
				shellword.Quote(path.Dir(to)), shellword.Quote(from), shellword.Quote(p.dataDir(name)), move)
		}
		return fmt.Errorf("%s, and new versions would not see that data; to change the path, stop the site, move the data, and %s; this moves it: %s", problem, repeat, move)
	case otherStays:
		return fmt.Errorf("%s; to replace that path, %s", problem, repeat)
	}
	return nil
}

// hasFiles is true if in doubt.
func (m *Machine) hasFiles(dir string) bool {
	info, err := os.Stat(m.path(dir))
	if err != nil || !info.IsDir() {
		return !errors.Is(err, fs.ErrNotExist)
	}
	f, err := os.Open(m.path(dir))
	if err != nil {
		return true
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return !errors.Is(err, io.EOF)
}
