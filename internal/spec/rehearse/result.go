package rehearse

import (
	"encoding/json"
	"strings"
)

// The keys of a result's evidence that the host reads.
const (
	AcceptKey      = "accept"
	LostContentKey = "lost_content"
)

// The parts of a result's detail that the host reads.
const (
	// NotePrefix starts each note.
	NotePrefix = "; note: "
	// ConsoleMark ends the note about an error that only the canary logs.
	ConsoleMark = " (a new console error)"
	// LoginFailed starts the note about a failed login.
	LoginFailed = "explore_login failed, because "
)

// AcceptEntries returns the entries of an accept list that cover everything in a breach's evidence.
func AcceptEntries(evidence []byte) (entries []string) {
	var lists map[string]json.RawMessage
	if json.Unmarshal(evidence, &lists) != nil || json.Unmarshal(lists[AcceptKey], &entries) != nil {
		return nil
	}
	return entries
}

// HasLostContent reports whether the first page in a breach's evidence shows something else, although
// its symptom is about its assets.
func HasLostContent(evidence []byte) (lost bool) {
	var fields map[string]json.RawMessage
	return json.Unmarshal(evidence, &fields) == nil && json.Unmarshal(fields[LostContentKey], &lost) == nil && lost
}

// LoginProblem returns the part of a passed rehearsal's detail that reports a failed login, or "".
func LoginProblem(detail string) string {
	_, notes, _ := strings.Cut(detail, NotePrefix)
	first, _, _ := strings.Cut(notes, "; ")
	if !strings.HasPrefix(first, LoginFailed) {
		return ""
	}
	return first
}

// ConsoleError returns the note in a passed rehearsal's detail about an error that only the canary
// logs, such as "GET / on v2 logs no key", or "".
func ConsoleError(detail string) string {
	for _, text := range strings.Split(detail, NotePrefix)[1:] {
		if found, _, isError := strings.Cut(text, ConsoleMark); isError {
			return found
		}
	}
	return ""
}
