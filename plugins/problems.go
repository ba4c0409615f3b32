package plugins

import "fmt"

// A Problem describes a plugin that is quarantined or rejected, or that is in use but does not run its
// pinned version with its current settings.
type Problem struct {
	Plugin     ID
	Text       string
	Reloadable bool // it ends with a successful reload; otherwise, when the file is repaired
}

// Problems never waits.
func (h *Host) Problems() (problems []Problem) {
	for _, s := range h.all() {
		if text, reloadable := s.problem(); text != "" {
			problems = append(problems, Problem{s.id, fmt.Sprintf("plugin %s %s", s.id, text), reloadable})
		}
	}
	return problems
}

// Alarms returns the texts of Problems.
func (h *Host) Alarms() (lines []string) {
	for _, problem := range h.Problems() {
		lines = append(lines, problem.Text)
	}
	return lines
}

func (s *supervisor) problem() (text string, reloadable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.state == StateQuarantined:
		return "is quarantined and will be retried: " + s.reasonLocked(), true
	case s.current != nil && s.current.file.Dropped && s.note != "":
		return fmt.Sprintf("runs version %s, but its file %s", s.version, s.note), false
	case s.current != nil && s.origin == SourceFile && s.note != "":
		return fmt.Sprintf("runs version %s, but the pinned file %s", s.version, s.note), false
	case s.failed.cause == "" && s.state == StateRejected:
		return "is not running: " + s.reason, s.wanted && !s.unfound
	case s.failed.cause == "":
		return "", false
	case s.current == nil:
		return "is not running: " + s.failed.cause, true
	case s.file.Version != s.current.file.Version:
		return fmt.Sprintf("runs version %s instead of the pinned %s: %s", s.version, s.file.Version, s.failed.cause), true
	}
	return "could not be reloaded and keeps its previous process: " + s.failed.cause, true
}
