package svidfile

import (
	"os"
	"path/filepath"
	"time"
)

const (
	// settledAfter exceeds the granularity of modification times, within which a second write can hide.
	settledAfter = 3 * time.Second

	// maxSkips limits how late a change is noticed that leaves the metadata as it was.
	maxSkips = 9
)

// stamps lets most polls skip reading the files, which costs an idle process several times as much.
type stamps struct {
	files [3]os.FileInfo // nil = must be read
	skips int
}

// unchanged reports whether the files look as they did at the previous call.
func (s *stamps) unchanged(p places) bool {
	same := s.skips < maxSkips
	for i, name := range p.names {
		was := s.files[i]
		now, err := os.Stat(filepath.Join(p.dir, name))
		if err != nil || time.Since(now.ModTime()) < settledAfter {
			now = nil
		}
		s.files[i] = now
		same = same && sameVersion(was, now)
	}
	s.skips++
	if !same {
		s.skips = 0
	}
	return same
}

func sameVersion(a, b os.FileInfo) bool {
	if a == nil || b == nil || !os.SameFile(a, b) {
		return false
	}
	return a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size() && a.Mode() == b.Mode()
}
