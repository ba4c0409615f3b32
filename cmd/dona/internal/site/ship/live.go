package ship

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// systemdDefaults stay in the environment of a unit whose settings no longer have them.
var systemdDefaults = []string{"PATH", "LANG", "HOME", "USER", "LOGNAME", "SHELL"}

// environment returns the variables that a version's unit and settings files would give it now.
func (s *Site) environment(ctx context.Context, name string) (map[string]string, error) {
	unit, err := s.properties(ctx, s.Unit(name), "Environment,EnvironmentFiles")
	if err != nil {
		return nil, err
	}
	assignments, err := envflags.Split(unit["Environment"])
	if err != nil {
		return nil, fmt.Errorf("the environment of %s: %w", s.Unit(name), err)
	}
	var files []string
	for line := range strings.SplitSeq(unit["EnvironmentFiles"], "\n") {
		pattern, _, _ := strings.Cut(line, " (ignore_errors=")
		matches, _ := filepath.Glob(pattern) // systemd has accepted the pattern
		files = append(files, matches...)
	}
	fromFiles, err := readValues(files...)
	variables := parseEnviron(assignments)
	maps.Copy(variables, fromFiles)
	return variables, err
}

func parseEnviron(assignments []string) map[string]string {
	variables := map[string]string{}
	for _, assignment := range assignments {
		if name, value, found := strings.Cut(assignment, "="); found {
			variables[name] = value
		}
	}
	return variables
}

// PendingEdits lists the variables that have changed since a version or one of its workers started.
// They include those that dona setup generates, such as COMMAND.
func (s *Site) PendingEdits(ctx context.Context, name string) ([]string, error) {
	unit, err := s.properties(ctx, s.Unit(name), "MainPID")
	if err != nil {
		return nil, err
	}
	want, wantErr := s.environment(ctx, name)
	r, err := s.readRecord(name)
	if err := errors.Join(wantErr, err); err != nil {
		return nil, err
	}
	names := editsSince(s.processEnviron(unit["MainPID"]), want, r)
	hashes, err := s.hashEach(want)
	if err != nil {
		return nil, err
	}
	for _, w := range s.workerStates() {
		if w.Version == name {
			names = append(names, editsSince(w.Settings, hashes, r)...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// hashEach returns the variables with keyed hashes in place of their values.
func (s *Site) hashEach(variables map[string]string) (_ map[string]string, err error) {
	hashes := map[string]string{}
	for name, value := range variables {
		if hashes[name], err = s.hash(name, map[string]string{name: value}); err != nil {
			return nil, err
		}
	}
	return hashes, nil
}

// processEnviron returns nothing if the process does not run. It suits only dona run, because an
// application that sets its process title overwrites that memory.
func (s *Site) processEnviron(pid string) map[string]string {
	text, _ := os.ReadFile(filepath.Join(s.root, "proc", pid, "environ"))
	return parseEnviron(strings.Split(string(text), "\x00"))
}

// editsSince finds deleted variables only by the record, which may be nil, because a process also
// has variables from other sources.
func editsSince(started, want map[string]string, r *record) []string {
	if len(started) == 0 {
		return nil
	}
	names := differing(want, started)
	if r == nil {
		return names
	}
	for _, name := range r.Variables {
		_, isWanted := want[name]
		_, isSet := started[name]
		if isSet && !isWanted && !slices.Contains(systemdDefaults, name) {
			names = append(names, name)
		}
	}
	return names
}

// isStuck reports whether a version is starting with outdated settings. It has not been
// healthy since that start, so a restart loses no request.
func (s *Site) isStuck(ctx context.Context, name string) (bool, error) {
	if state, err := s.unitState(ctx, s.Unit(name)); err != nil || !state.starting {
		return false, err
	}
	edits, err := s.PendingEdits(ctx, name)
	return len(edits) > 0, err
}
