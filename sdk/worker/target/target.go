// Package target parses the destinations that a gateway's clients request, and protects against
// server-side request forgery: a [Policy] decides which are allowed, and a [Dialer] enforces
// it. The gateway, the probes and the host's pool packages call it.
//
// [Parse] returns a canonical form, a lowercase DNS name or an IP address. It rejects input
// that a proxy or resolver could interpret differently, such as 127.1, 0x7f000001, 017700000001
// or an address with a zone. Everything is safe for concurrent use, and only Dialer and
// Policy.Resolve do I/O.
package target

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// MaxName is the most bytes of a DNS name.
const MaxName = 253

// Target is where a client wants to go. Exactly one of Name and Addr is set.
type Target struct {
	Name string     // a DNS name in lower case, without a dot at its end
	Addr netip.Addr // an address without a zone
	Port uint16     // never 0
}

// String is host:port in the only spelling that Parse returns.
func (t Target) String() string {
	if t.Addr.IsValid() {
		return netip.AddrPortFrom(t.Addr, t.Port).String()
	}
	return t.Name + ":" + strconv.Itoa(int(t.Port))
}

// Host is the name or the address, without brackets.
func (t Target) Host() string {
	if t.Addr.IsValid() {
		return t.Addr.String()
	}
	return t.Name
}

// Malformed says that something is no target at all: a client's error, while a
// Refusal is a policy's no.
type Malformed struct{ What, Why string }

func (m *Malformed) Error() string { return fmt.Sprintf("target %.80q %s", m.What, m.Why) }

// Parse reads host:port, or a host alone when there is a default port (0 = there is
// none). An IPv6 address is in brackets. The error is a *Malformed.
func Parse(authority string, defaultPort uint16) (Target, error) {
	wrong := func(why string) (Target, error) { return Target{}, &Malformed{What: authority, Why: why} }
	host, port, _ := strings.Cut(authority, ":")
	bracketed := strings.HasPrefix(authority, "[")
	if bracketed {
		address, rest, closed := strings.Cut(authority[1:], "]")
		text, colon := strings.CutPrefix(rest, ":")
		switch {
		case !closed:
			return wrong("is missing the closing ]")
		case !colon && rest != "":
			return wrong("has unexpected text after ]")
		}
		host, port = address, text
	} else if strings.Contains(port, ":") {
		return wrong("has more than one colon; put IPv6 addresses in brackets, as in [2001:db8::1]:443")
	}
	t := Target{Port: defaultPort}
	if port != "" {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 || len(port) > 5 {
			return wrong("must have a port from 1 to 65535")
		}
		t.Port = uint16(n)
	}
	if t.Port == 0 {
		return wrong("has no port; expected host:port")
	}
	if bracketed {
		a, err := netip.ParseAddr(host)
		switch {
		case strings.Contains(host, "%"):
			return wrong("must not have an IPv6 zone")
		case err != nil || !a.Is6():
			return wrong("has an invalid IPv6 address in brackets")
		}
		t.Addr = a
		return t, nil
	}
	why := ""
	if t.Name, t.Addr, why = parseHost(host); why != "" {
		return wrong(why)
	}
	return t, nil
}

// ParseHost reads a host alone: a name or an address, an IPv6 one without brackets. The
// port is 0. The error is a *Malformed.
func ParseHost(host string) (Target, error) {
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() {
		if a.Zone() != "" {
			return Target{}, &Malformed{What: host, Why: "must not have an IPv6 zone"}
		}
		return Target{Addr: a}, nil
	}
	name, addr, why := parseHost(host)
	if why != "" {
		return Target{}, &Malformed{What: host, Why: why}
	}
	return Target{Name: name, Addr: addr}, nil
}

// parseHost reads a name or an IPv4 address.
func parseHost(host string) (name string, addr netip.Addr, why string) {
	host = strings.TrimSuffix(host, ".")
	if host == "" {
		return "", addr, "has no host"
	}
	if len(host) > MaxName {
		return "", addr, fmt.Sprintf("has a host of %d bytes (maximum %d)", len(host), MaxName)
	}
	label, upper := 0, false
	for i := 0; i <= len(host); i++ {
		if i == len(host) || host[i] == '.' {
			if label == 0 {
				return "", addr, "has an empty label in its host"
			}
			if label > 63 {
				return "", addr, "has a label of more than 63 bytes in its host"
			}
			label = 0
			continue
		}
		switch c := host[i]; {
		case c >= 'A' && c <= 'Z':
			upper = true
		case c >= 'a' && c <= 'z', c >= '0' && c <= '9', c == '-', c == '_':
		case c >= 0x80:
			return "", addr, "has a non-ASCII host; use Punycode, as in xn--bcher-kva.example"
		default:
			return "", addr, "has an invalid host; use only letters, digits, dots, - and _"
		}
		label++
	}
	if numeric(host[strings.LastIndexByte(host, '.')+1:]) {
		a, err := netip.ParseAddr(host)
		if err != nil {
			return "", addr, "has an ambiguous numeric host; write IPv4 addresses as four decimal numbers"
		}
		return "", a, ""
	}
	if upper {
		host = strings.ToLower(host)
	}
	return host, addr, ""
}

// numeric reports whether a label makes a host an IPv4 address to those who read
// addresses as C does: all digits, or 0x and hexadecimal digits or nothing.
func numeric(label string) bool {
	hex := len(label) >= 2 && label[0] == '0' && (label[1] == 'x' || label[1] == 'X')
	if hex {
		label = label[2:]
	}
	for i := range len(label) {
		c := label[i] | 0x20
		if !(label[i] >= '0' && label[i] <= '9' || hex && c >= 'a' && c <= 'f') {
			return false
		}
	}
	return true
}
