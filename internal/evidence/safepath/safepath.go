// Package safepath decides which URLs Dodona may request on its own. GET is meant to have no side
// effects, but logouts, cron jobs and one-time links do. Proxies, hosts and the rehearsal share
// these rules.
package safepath

import (
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode"
)

// MaxLen is the longest path, in bytes.
const MaxLen = 256

const (
	minCodeLen  = 6  // digits
	minTokenLen = 8  // a word with a digit, or with many capitals
	maxWordLen  = 24 // a longer word is a token, whatever its letters
)

// actionWords name a URL that does something, or whose response describes one process.
var actionWords = []string{
	"accept", "activate", "activation", "approve", "authorize", "cancel", "cas", "clear", "confirm", "confirmation",
	"delete", "destroy", "disable", "enable", "flush", "hook", "hooks", "invitation", "invite", "magic", "metrics",
	"oauth", "oidc", "pprof", "purge", "remove", "reset", "restart", "revoke", "run", "saml", "send", "shutdown", "sso",
	"sync", "toggle", "token", "trigger", "verification", "verify",
}

// actionParts are recognized anywhere in a segment, and across separators, as in log-out.
var actionParts = []string{"callback", "logoff", "logout", "signoff", "signout", "unsubscribe", "webhook"}

// Safe reports whether a path has no sign of a side effect or a secret, and is not excluded.
func Safe(urlPath string, exclude []string) bool {
	if len(urlPath) > MaxLen || Excluded(urlPath, exclude) {
		return false
	}
	for segment := range strings.SplitSeq(urlPath, "/") {
		if segment == ".." || namesAction(segment) || hasToken(segment) {
			return false
		}
	}
	return true
}

// NamesAction reports whether a path has a word that suggests a side effect.
func NamesAction(urlPath string) bool {
	return slices.ContainsFunc(strings.Split(urlPath, "/"), namesAction)
}

// Excluded reports whether a path is one of the prefixes, or below one. Like many servers, it
// ignores case and repeated slashes.
func Excluded(urlPath string, prefixes []string) bool {
	if len(prefixes) == 0 {
		return false
	}
	cleaned := normalize(urlPath)
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		if decoded, err := url.PathUnescape(prefix); err == nil {
			prefix = decoded
		}
		rest, found := strings.CutPrefix(cleaned, normalize(prefix))
		return found && (rest == "" || strings.ContainsAny(rest[:1], "/.;"))
	})
}

func normalize(urlPath string) string {
	return strings.TrimSuffix(strings.ToLower(path.Clean("/"+urlPath)), "/")
}

func unsafeText(text string) bool { return namesAction(text) || hasToken(text) }

func namesAction(segment string) bool {
	all := words(segment)
	joined := strings.Join(all, "")
	isAction := func(word string) bool {
		isCron := strings.HasPrefix(word, "cron") || strings.HasSuffix(word, "cron")
		return isCron || slices.Contains(actionWords, word)
	}
	return slices.ContainsFunc(all, isAction) || slices.ContainsFunc(actionParts, func(part string) bool { return strings.Contains(joined, part) })
}

// words splits a text at everything but letters, and within camel case. They are in lower case.
func words(text string) []string {
	// A crawl tests each segment of each link, and most are one such word.
	if text != "" && !strings.ContainsFunc(text, func(c rune) bool { return c < 'a' || c > 'z' }) {
		return []string{text}
	}
	var spaced strings.Builder
	var previous rune
	for _, c := range text {
		if unicode.IsUpper(c) && unicode.IsLower(previous) {
			spaced.WriteByte(' ')
		}
		spaced.WriteRune(unicode.ToLower(c))
		previous = c
	}
	return strings.FieldsFunc(spaced.String(), func(c rune) bool { return !unicode.IsLetter(c) })
}

// hasToken accepts short numbers, dates and slugs.
func hasToken(segment string) bool {
	if strings.ContainsAny(segment, "@=") {
		return true
	}
	isSeparator := func(c rune) bool { return c > unicode.MaxASCII || !unicode.IsLetter(c) && !unicode.IsDigit(c) }
	parts := strings.FieldsFunc(segment, isSeparator)
	// A token in base64url may have separators anywhere, so the whole segment is tested too.
	return slices.ContainsFunc(parts, isToken) || isIrregular(segment)
}

// isIrregular counts the capitals within words, and the changes between letters and digits.
func isIrregular(segment string) bool {
	const minLen, minChanges = 16, 4
	changes, previous := 0, '-'
	for _, c := range segment {
		withinWord := unicode.IsLetter(previous) || unicode.IsDigit(previous)
		changesKind := unicode.IsDigit(c) != unicode.IsDigit(previous) && (unicode.IsLetter(c) || unicode.IsDigit(c))
		if withinWord && (unicode.IsUpper(c) || changesKind) {
			changes++
		}
		previous = c
	}
	return len(segment) >= minLen && changes >= minChanges
}

func isToken(word string) bool {
	digits := count(word, unicode.IsDigit)
	switch {
	case digits == len(word):
		return digits >= minCodeLen
	case digits > 0:
		return len(word) >= minTokenLen
	}
	return len(word) > maxWordLen || mixesCase(word)
}

// mixesCase reports whether a word has more capitals than camel case would have.
func mixesCase(word string) bool {
	return len(word) >= minTokenLen && 3*count(word, unicode.IsUpper) > len(word)
}

func count(text string, matches func(rune) bool) (n int) {
	for _, c := range text {
		if matches(c) {
			n++
		}
	}
	return n
}
