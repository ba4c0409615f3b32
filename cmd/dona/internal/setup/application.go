package setup

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Application has the settings of a site's parts beside its web process.
type Application struct {
	Persist           []string      `json:"persist,omitempty"` // clean paths; only an image has absolute ones
	Workers           []Worker      `json:"workers,omitempty"`
	WorkerStopTimeout time.Duration `json:"worker_stop_timeout,omitempty"` // 0 = the default
}

func (r Request) configuresApplication() bool {
	return r.SetsPersist || r.SetsWorkers || r.WorkerStopTimeout != 0
}

func (r Request) resolveApplication(a Application) Application {
	if r.SetsPersist {
		a.Persist = r.Persist
	}
	if r.SetsWorkers {
		a.Workers = r.Workers
	}
	a.WorkerStopTimeout = cmp.Or(r.WorkerStopTimeout, a.WorkerStopTimeout)
	return a
}

// ParsePersist returns the clean paths for the values of --persist.
func ParsePersist(values []string) (paths []string, err error) {
	if slices.Equal(values, []string{none}) {
		return nil, nil
	}
	for _, value := range values {
		switch {
		case value == none:
			return nil, errors.New("--persist none cannot be combined with a path; for a directory of that name, write ./none")
		case value == "":
			return nil, errors.New("--persist must not be empty")
		case slices.Contains(strings.Split(value, "/"), ".."):
			return nil, fmt.Errorf("--persist must not contain .., got %q", value)
		}
		paths = append(paths, path.Clean(value))
	}
	slices.Sort(paths)
	return slices.Compact(paths), nil
}

// persistentPath excludes the separators of docker run --mount, and the + that replaces / in the name
// of the path's data directory.
var persistentPath = regexp.MustCompile(`^[\pL\pM\pN_.@/ -]{1,200}$`)

func (a Application) validateApplication() error {
	for _, name := range a.Persist {
		leaves := slices.Contains(strings.Split(name, "/"), "..")
		switch {
		case !persistentPath.MatchString(name):
			return fmt.Errorf("--persist must have at most 200 letters, digits, spaces and _.@/-, got %q; repeat the flag for each path", name)
		case name == ".", name == "/", leaves, name != path.Clean(name):
			return fmt.Errorf("--persist must be a directory inside the application, such as uploads, got %q", name)
		}
		for _, outer := range a.Persist {
			if strings.HasPrefix(name, outer+"/") {
				return fmt.Errorf("--persist %s is inside %s; specify only one of them", name, outer)
			}
		}
	}
	return a.validateWorkers()
}

func (p *Plan) checkPersist() error {
	site, old := p.Settings, p.saved.find(p.Settings.Service)
	if i := slices.IndexFunc(site.Persist, path.IsAbs); i >= 0 && site.Engine == "" {
		return fmt.Errorf("--persist %s is absolute, which requires --engine docker; for a directory, specify a path inside it, such as uploads", site.Persist[i])
	}
	dropped := slices.DeleteFunc(slices.Clone(old.Persist), func(name string) bool { return slices.Contains(site.Persist, name) })
	if len(dropped) > 0 {
		p.warnf("--persist replaces the whole list, so new versions no longer get %s; the data stays in /srv/%s/.persist", strings.Join(dropped, " and "), site.Service)
	}
	joins := p.request.Invite || p.request.Join != nil
	if joins && len(site.Persist) > 0 {
		p.warnf("each machine has its own data in %s; unless that is only a cache, use shared storage", strings.Join(site.Persist, " and "))
	}
	return nil
}
