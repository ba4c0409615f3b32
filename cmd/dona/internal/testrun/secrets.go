package testrun

import (
	"cmp"
	"encoding/base64"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

const (
	hidden = "[hidden]"

	// The lengths from which a text is masked. Shorter ones, such as "true", would match too much.
	minValue  = 8
	minSecret = 4
	// fragment is the length from which a part of a secret is masked. pytest and others shorten values.
	fragment = 10

	// maxObserved limits the bytes of credentials that are remembered from requests and responses.
	maxObserved = 1 << 20
	// maxMessage is how much of a message is masked. Less than that is sent.
	maxMessage = 8 << 10
)

const secretWords = `secret|token|passw|passphrase|credential|private|api[_-]?key|session|cookie|authoriz`

var (
	secretName = regexp.MustCompile(`(?i)` + secretWords + `|(?:^|[_-])(?:key|pass|pw|pin|auth|dsn|salt)(?:$|[_-])|[_-]pwd$`)
	// ordinaryName matches the variables of a shell or a service manager, which appear in every stack trace.
	ordinaryName = regexp.MustCompile(`^(?:_|PATH|HOME|(?:OLD)?PWD|SHELL|USER|LOGNAME|LANG|LC_\w+|(?:COLOR)?TERM|TZ|TMPDIR|(?:XDG|DBUS|SSH)_\w+|\w+_DIRECTORY)$`)
	notASecret   = regexp.MustCompile(`(?i)^(?:true|false|none|null|\d{1,5})$`)

	// assignment finds the secrets of a command, such as TOKEN=abc or --password abc.
	assignment = regexp.MustCompile(`(?i)(?:(?:` + secretWords + `)[\w-]*=|--[\w-]*(?:` + secretWords + `)[\w-]* +)["']?([^\s"'$\{-][^\s"']*)`)
	// headerLine is a header or a field with credentials, as a client, a log or a dictionary prints it.
	headerLine = regexp.MustCompile(`(?i)((?:authorization|cookie|api[_-]?key|token|password|secret)s?\\?["']?\s*(?:[:=]|=>)\s*)\S.*`)
	token      = regexp.MustCompile(`(?i:\b(?:bearer|basic) +[\w.~+/=-]{8,})|\beyJ[\w-]{8,}\.[\w.-]+`)
)

// A secret is a text to mask.
type secret struct {
	label      string
	inNames    bool // a word that is masked in names makes them hard to read, and may differ between runs
	inFragment bool // its parts are masked too
}

// secrets are the values that must not leave this machine. They are safe for concurrent use.
type secrets struct {
	mu       sync.Mutex
	known    map[string]secret
	observed int // bytes
}

func newSecrets(env []string, command string, others []string) *secrets {
	s := &secrets{known: map[string]secret{}}
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		for line := range strings.Lines(value) {
			s.addVariable(name, strings.TrimSpace(line))
		}
	}
	for _, match := range assignment.FindAllStringSubmatch(command, -1) {
		s.add(match[1], secret{hidden, !isWord(match[1]), true})
	}
	for _, text := range append(envflags.Passwords(command), others...) {
		s.add(text, secret{hidden, !isWord(text), true})
	}
	return s
}

// addVariable masks every long value, because a secret can have any name.
func (s *secrets) addVariable(name, value string) {
	label := "[" + name + "]"
	switch {
	case ordinaryName.MatchString(name):
	case secretName.MatchString(name):
		s.add(value, secret{label, !isShortWord(value), true})
	case len(value) >= minValue && !container.IsOwnVariable(name):
		isOpaque := !strings.ContainsAny(value, "/ ")
		s.add(value, secret{label, !isWord(value), isOpaque})
	}
	for _, password := range envflags.Passwords(value) {
		s.add(password, secret{label, !isShortWord(password), true})
	}
}

// isWord reports whether a text could be an ordinary word.
func isWord(text string) bool {
	const longest = 15
	return text != "" && utf8.RuneCountInString(text) <= longest && strings.TrimFunc(text, unicode.IsLetter) == ""
}

// isShortWord reports whether a value is likely a part of names, as with SESSION_DRIVER=file.
func isShortWord(value string) bool { return len(value) < minValue && isWord(value) }

// add also covers the text in base64.
func (s *secrets) add(text string, kind secret) {
	if len(text) < minSecret || notASecret.MatchString(text) {
		return
	}
	for _, form := range []string{text, base64.RawStdEncoding.EncodeToString([]byte(text))} {
		known := s.known[form]
		s.known[form] = secret{cmp.Or(known.label, kind.label), known.inNames || kind.inNames, known.inFragment || kind.inFragment}
	}
}

// observe remembers the credentials in the header of a request or a response, such as a login's token.
func (s *secrets) observe(header http.Header) {
	var found []string
	for name, values := range header {
		for _, value := range values {
			found = append(found, credentials(name, value)...)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, text := range found {
		_, isKnown := s.known[text]
		if !isKnown && len(text) >= minValue && s.observed < maxObserved {
			s.observed += len(text)
			s.add(text, secret{hidden, !isWord(text), true})
		}
	}
}

func credentials(name, value string) (found []string) {
	switch name {
	case "Set-Cookie":
		value, _, _ = strings.Cut(value, ";")
		fallthrough
	case "Cookie":
		for pair := range strings.SplitSeq(value, ";") {
			_, text, _ := strings.Cut(pair, "=")
			found = append(found, strings.Trim(text, `" `))
		}
		return found
	}
	if !secretName.MatchString(name) || strings.HasPrefix(name, "Access-Control-") {
		return nil
	}
	_, password, _ := (&http.Request{Header: http.Header{"Authorization": {value}}}).BasicAuth()
	return []string{value[strings.LastIndexByte(value, ' ')+1:], password}
}
