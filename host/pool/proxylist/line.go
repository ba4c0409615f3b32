package proxylist

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/internal/text/textfile"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

const (
	spellings    = "[scheme://][user:pass@]host:port or host:port:user:pass, with IPv6 addresses in brackets"
	templateHint = "set source.template (--template), such as user:pass:host:port"
	hostSyntax   = `\[[^\]]+\]|[\w.-]+`
)

var (
	errScheme      = errors.New("has an unsupported scheme (expected http, https, socks5, socks5h, socks4 or socks4a)")
	errAmbiguous   = errors.New("has an ambiguous field order; " + templateHint)
	errCredentials = errors.New("has credentials: use secretRef, or a file or http source")

	schemes = map[string]controlplanev1.Proxy_Protocol{
		"http": controlplanev1.Proxy_PROTOCOL_HTTP, "https": controlplanev1.Proxy_PROTOCOL_HTTPS,
		"socks5": controlplanev1.Proxy_PROTOCOL_SOCKS5, "socks5h": controlplanev1.Proxy_PROTOCOL_SOCKS5,
		"socks4": controlplanev1.Proxy_PROTOCOL_SOCKS4, "socks4a": controlplanev1.Proxy_PROTOCOL_SOCKS4A,
	}

	addressFirst = regexp.MustCompile(`^((?:` + hostSyntax + `):\d+)[:@]([^:]*):(.*)$`)
	addressLast  = regexp.MustCompile(`^([^:]+):(.*):((?:` + hostSyntax + `):\d+)$`)
)

// decorations rewrite a line that is otherwise invalid.
var decorations = []struct {
	pattern *regexp.Regexp
	plain   string
}{
	{regexp.MustCompile(`(?i)^(https?|socks[45][ah]?):([^/].*)$`), "$1://$2"},
	{regexp.MustCompile(`(?i)^((?:` + hostSyntax + `):\d+):(https?|socks\w*)$`), "$2://$1"},
	{regexp.MustCompile(`^((?:\w+://)?(?:` + hostSyntax + `):\d+):(?:[a-z]{2}|\p{Lu}[\pL .,'()-]+)$`), "$1"}, // country
	{regexp.MustCompile(`^(.*[./@\]].*:\d+/?)#[^:@]*$`), "$1"},                                               // label
}

// ParseLine reads one proxy. Credentials are rejected unless inline is set. The error
// follows "line N: " or a key, and includes nothing of the line.
func ParseLine(line string, inline bool) (Entry, error) {
	if len(line) > MaxLine {
		return Entry{}, tooLong(line)
	}
	e, err := parsePlain(line)
	for _, d := range decorations {
		if err != nil && d.pattern.MatchString(line) {
			e, err = parsePlain(d.pattern.ReplaceAllString(line, d.plain))
			e.Scheme = e.Scheme && strings.Contains(line, "://")
			break
		}
	}
	switch {
	case err != nil:
		return Entry{}, err
	case !inline && !e.Credential.IsZero():
		return Entry{}, errCredentials
	}
	return e, nil
}

func tooLong(line string) error {
	return fmt.Errorf("must be at most %d bytes, got %d", MaxLine, len(line))
}

func parsePlain(line string) (e Entry, err error) {
	switch {
	case !utf8.ValidString(line):
		return e, textfile.ErrEncoding
	case strings.ContainsFunc(line, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		return e, errors.New("contains whitespace or a control character (expected " + spellings + ")")
	}
	if scheme, rest, ok := strings.Cut(line, "://"); ok && !strings.ContainsAny(scheme, ":@.[") {
		if e.Protocol, ok = schemes[strings.ToLower(scheme)]; !ok {
			return e, errScheme
		}
		line, e.Scheme = rest, true
	}
	p, err := detectOrder(line)
	if err != nil {
		return e, err
	}
	if e.Host, e.Port, err = hostPort(p.address); err != nil || !p.credentials {
		return e, err
	}
	if p.encoded {
		username, err1 := url.PathUnescape(p.username)
		password, err2 := url.PathUnescape(p.password)
		switch {
		case err1 == nil && err2 == nil:
			if e.Credential, err = secret.NewCredential(username, password); err != nil && strings.Contains(line, "%") {
				err = fmt.Errorf("%w after percent-decoding; if %% is literal, set source.template (--template) to user:pass@host:port", err)
			}
			return e, err
		case e.Protocol != controlplanev1.Proxy_PROTOCOL_UNSPECIFIED:
			return e, errors.New("has invalid percent-encoding in its credentials; write % as %25, or set source.template (--template) to user:pass@host:port")
		}
	}
	e.Credential, err = secret.NewCredential(p.username, p.password)
	return e, err
}

type parts struct {
	address            string
	username, password string
	credentials        bool
	encoded            bool // as in a URL
}

// How strongly a word suggests a host rather than a username.
const (
	notHost = iota - 1
	singleLabel
	twoLabels // example.com, but also john.doe
	manyLabels
	ipAddress
)

func hostRank(word string) int {
	t, err := target.ParseHost(strings.Trim(word, "[]"))
	switch {
	case err != nil:
		return notHost
	case t.Addr.IsValid() || t.Name == "localhost":
		return ipAddress
	}
	return min(strings.Count(t.Name, "."), manyLabels)
}

func addressRank(address string) int {
	t, err := target.Parse(address, 0)
	if err != nil {
		return notHost
	}
	return hostRank(t.Host())
}

// detectOrder finds the address in a line without a scheme. A numeric password can make
// two orders valid. The standard one wins unless the other's host is far more plausible.
func detectOrder(s string) (parts, error) {
	standard := split(s)
	rank := addressRank(standard.address)
	if rank >= manyLabels {
		return standard, nil
	}
	var others []parts
	if m := addressFirst.FindStringSubmatch(s); m != nil {
		others = append(others, parts{address: m[1], username: m[2], password: m[3], credentials: true})
	}
	if m := addressLast.FindStringSubmatch(s); m != nil {
		others = append(others, parts{address: m[3], username: m[1], password: m[2], credentials: true})
	}
	for _, p := range others {
		switch other := addressRank(p.address); {
		case other == notHost || hostRank(p.username) > other: // probably a mistyped standard line
		case rank == notHost && other > singleLabel && !isAddress(s[:strings.LastIndexByte(s, ':')]),
			rank == singleLabel && other == ipAddress:
			return p, nil
		case rank == notHost || other-rank >= 2:
			return p, errAmbiguous
		}
	}
	if rank == notHost && !standard.credentials && strings.Count(s, ":") == 2 && !strings.Contains(s, "::") {
		return standard, errors.New("has an invalid address or an unknown third field; correct it or " + templateHint)
	}
	return standard, nil
}

func isAddress(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// split takes an address and its credentials apart. An @ that no address follows
// belongs to a password behind the address.
func split(s string) parts {
	if at := strings.LastIndexByte(s, '@'); at >= 0 {
		p := parts{address: strings.TrimSuffix(s[at+1:], "/"), credentials: true, encoded: true}
		if _, _, err := hostPort(p.address); err == nil {
			p.username, p.password, _ = strings.Cut(s[:at], ":")
			return p
		}
	}
	end := 0
	if strings.HasPrefix(s, "[") {
		end = max(strings.IndexByte(s, ']'), 0)
	}
	words := strings.SplitN(s[end:], ":", 4)
	if len(words) < 4 {
		return parts{address: strings.TrimSuffix(s, "/")}
	}
	return parts{address: s[:end] + words[0] + ":" + words[1], username: words[2], password: words[3], credentials: true}
}

func hostPort(s string) (string, uint16, error) {
	t, err := target.Parse(s, 0)
	if err != nil {
		var m *target.Malformed
		if errors.As(err, &m) {
			why, _, _ := strings.Cut(m.Why, "; expected") // of a target, which is less than a line may be
			return "", 0, fmt.Errorf("%s (expected %s)", why, spellings)
		}
		return "", 0, err
	}
	t.Addr = t.Addr.Unmap()
	return t.Host(), t.Port, nil
}
