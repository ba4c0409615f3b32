package forward

import (
	"cmp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/sdk/worker"
)

const (
	sessionWord = "session"

	// countryWord is a key even if no proxy has it, so that a list without countries gives an
	// error and not an exit in any country.
	countryWord = "country"
)

// LabelKeys is implemented by Routes whose proxies can have labels.
type LabelKeys interface {
	// LabelKeys returns the keys as worker.FoldLabel spells them, longest first.
	LabelKeys() []string
}

// usernameSyntax splits usernames. Names, session IDs and values may all contain dashes, so
// only a known key between two dashes ends one.
type usernameSyntax struct{ known LabelKeys } // may be nil

func (s *Server) usernameSyntax() usernameSyntax {
	known, _ := s.Routes.(LabelKeys)
	return usernameSyntax{known}
}

// usernameOptions is what follows the name.
type usernameOptions struct {
	session    string
	hasSession bool
	labels     []worker.Label // folded and sorted
}

// keyAt returns the key with which text starts, if a dash follows it.
func (u usernameSyntax) keyAt(text string) string {
	if strings.HasPrefix(text, sessionWord+"-") {
		return sessionWord
	}
	starts := func(key string) bool {
		return len(text) > len(key) && text[len(key)] == '-' && worker.FoldLabel(text[:len(key)]) == key
	}
	if u.known != nil {
		keys := u.known.LabelKeys()
		if i := slices.IndexFunc(keys, starts); i >= 0 {
			return keys[i]
		}
	}
	if starts(countryWord) {
		return countryWord
	}
	return ""
}

// cut splits text at the first dash that precedes a key. It skips the key whose value text
// starts with, as in city-kansas-city-session-1.
func (u usernameSyntax) cut(text, own string) (before, rest string) {
	for i := range len(text) {
		if text[i] != '-' {
			continue
		}
		if key := u.keyAt(text[i+1:]); key != "" && key != own {
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

// cutClient finds the longest client name with which user starts and that has the password.
// It prefers one that a known key follows. Any other key is kept, so that its error names it.
func (u usernameSyntax) cutClient(clients Clients, user, password string) (name, rest string) {
	for _, known := range [...]bool{true, false} {
		for i := min(len(user)-1, maxClientName); i > 0; i-- {
			name, rest = user[:i], user[i+1:]
			if user[i] != '-' || !strings.Contains(rest, "-") {
				continue
			}
			if (u.keyAt(rest) != "") == known && clients.Check(name, password) {
				return name, rest
			}
		}
	}
	return "", ""
}

// parse reads the pairs of KEY-VALUE that cut or cutClient has left.
func (u usernameSyntax) parse(text string) (o usernameOptions) {
	for text != "" {
		key := u.keyAt(text)
		if key == "" {
			key, _, _ = strings.Cut(text, "-")
		}
		var value string
		value, text = u.cut(text[len(key)+1:], key)
		if key == sessionWord && !o.hasSession {
			o.session, o.hasSession = value, true
		} else {
			o.labels = append(o.labels, worker.Label{Key: worker.FoldLabel(key), Value: worker.FoldLabel(value)})
		}
	}
	slices.SortFunc(o.labels, func(a, b worker.Label) int { return cmp.Compare(a.Key, b.Key) })
	return o
}
