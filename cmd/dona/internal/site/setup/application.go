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
	"unicode/utf8"
)

// Application has the settings of a site's parts beside its web process.
type Application struct {
	Persist           []string      `json:"persist,omitempty"` // clean paths; only an image has absolute ones
	Workers           []Worker      `json:"workers,omitempty"`
	WorkerStopTimeout time.Duration `json:"worker_stop_timeout,omitempty"` // 0 = the default
}

func (r Request) configuresApplication() bool {
	changesPaths := r.SetsPersist || len(r.Unpersist) > 0
	return changesPaths || r.SetsWorkers || r.WorkerStopTimeout != 0
}

// removesPath reports whether the request removes a persistent path explicitly, by its name or with
// --persist none.
func (r Request) removesPath(name string) bool {
	return r.SetsPersist && len(r.Persist) == 0 || slices.Contains(r.Unpersist, name)
}

func (r Request) resolveApplication(a Application) Application {
	if r.SetsPersist {
		a.Persist = r.Persist
	}
	a.Persist = slices.DeleteFunc(slices.Clone(a.Persist), r.removesPath)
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

// ParseUnpersist returns the clean paths for the values of --unpersist. persist has those of --persist.
func ParseUnpersist(values, persist []string) (paths []string, err error) {
	for _, value := range values {
		name := path.Clean(value)
		switch {
		case value == "":
			return nil, errors.New("--unpersist must not be empty")
		case slices.Contains(persist, name):
			return nil, fmt.Errorf("--persist and --unpersist both have %s; specify only one of them", name)
		}
		paths = append(paths, name)
	}
	return paths, nil
}

// persistentPath excludes the separators of docker run --mount, and the + that replaces / in the name
// of the path's data directory.
var persistentPath = regexp.MustCompile(`^[\pL\pM\pN_.@/ -]+$`)

func (a Application) validateApplication() error {
	for _, name := range a.Persist {
		leaves := slices.Contains(strings.Split(name, "/"), "..")
		switch {
		case !persistentPath.MatchString(name), utf8.RuneCountInString(name) > 200:
			return fmt.Errorf("--persist must have at most 200 letters, digits, spaces and _.@/-, got %q; repeat the flag for each path", name)
		case name == ".", name == "/", leaves, name != path.Clean(name):
			return fmt.Errorf("--persist must be a directory inside the application, such as uploads, got %q", name)
		}
		for _, outer := range a.Persist {
			if isInside(name, outer) {
				return fmt.Errorf("--persist %s is inside %s; specify only one of them", name, outer)
			}
		}
	}
	return a.validateWorkers()
}
