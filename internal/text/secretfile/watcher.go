package secretfile

import "slices"

// A Watcher keeps the last valid value of each secret file. It compares contents, so it
// also sees a change made by replacing a symbolic link. It is not safe for concurrent use.
type Watcher struct {
	files map[string]*watched
}

type watched struct {
	read          func() (string, error)
	value, latest string
}

// Value returns the last valid value of a file. For a new path it calls read, and watches
// the file if that succeeds.
func (w *Watcher) Value(path string, read func() (string, error)) (string, error) {
	if f := w.files[path]; f != nil {
		return f.value, nil
	}
	value, err := read()
	if err != nil {
		return "", err
	}
	if w.files == nil {
		w.files = map[string]*watched{}
	}
	w.files[path] = &watched{read: read, value: value, latest: value}
	return value, nil
}

// Poll reads every file and describes those that are invalid. A new value takes effect
// when two polls in a row return it, so that a partly written file is not used.
func (w *Watcher) Poll() (changed bool, problems []string) {
	for _, f := range w.files {
		value, err := f.read()
		if err != nil {
			problems = append(problems, "invalid plugin secret file; keeping the previous value: "+err.Error())
		} else if value == f.latest && value != f.value {
			f.value, changed = value, true
		}
		f.latest = value
	}
	slices.Sort(problems)
	return changed, problems
}
