// Package proxylist reads proxy lists as vendors export them: lines in the common field
// orders, CSV, TSV and JSON. An invalid line is reported by number and never by its text,
// which may contain a password. The rest of the list is still read.
//
// The callers are imports, the sources of upstreams and the published
// configuration. The package does no I/O and resolves no name.
package proxylist

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"

	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

// Bounds of a list.
const (
	MaxLines = 100_000
	MaxLine  = 2 << 10 // bytes
)

// Entry is one proxy of a list.
type Entry struct {
	Protocol   controlplanev1.Proxy_Protocol // unspecified: neither the list nor the options name one
	Scheme     bool                          // Protocol comes from a URL scheme or is a configured HTTPS; otherwise it is a hint
	Host       string                        // a name in lower case, or an address in its usual spelling
	Port       uint16
	Credential secret.Credential // zero: the line has none
	Line       int               // from 1; 0 outside a list

	Expires time.Time // zero if the list specifies none

	labels *map[string]string   // a pointer keeps Entry comparable
	logins *[]secret.Credential // see notes.Logins; may be nil

	// Set only inside a Reader.
	layout string
	row    *row
}

// Labels returns the labels that the list specifies for the proxy. Do not modify them.
func (e Entry) Labels() map[string]string {
	if e.labels == nil {
		return nil
	}
	return *e.labels
}

// Equal reports whether two entries have the same content, including their credentials.
func (e Entry) Equal(other Entry) bool {
	sameProtocol := e.Protocol == other.Protocol && e.Scheme == other.Scheme
	samePlace := e.Host == other.Host && e.Port == other.Port && e.Line == other.Line
	sameLogins := e.Credential.Equal(other.Credential) && slices.EqualFunc(notes.Logins(e), notes.Logins(other), secret.Credential.Equal)
	sameNotes := e.Expires.Equal(other.Expires) && maps.Equal(e.Labels(), other.Labels())
	sameProxy := sameProtocol && samePlace
	return sameProxy && sameLogins && sameNotes
}

// Address is host:port.
func (e Entry) Address() string { return net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))) }

// String spells the entry without its credentials.
func (e Entry) String() string {
	if e.Protocol == controlplanev1.Proxy_PROTOCOL_UNSPECIFIED {
		return e.Address()
	}
	return upstream.Proxy{Protocol: e.Protocol, Host: e.Host, Port: e.Port}.String()
}

// Check says why no proxy may be where the entry is: on loopback, at a metadata
// service and the like, unless that class of addresses is allowed.
func (e Entry) Check(allowed ...target.Class) error {
	t, err := target.ParseHost(e.Host)
	if err != nil || target.CheckProxy(t, allowed...) == nil {
		return err
	}
	class, what := target.ClassOfName(t.Name), "the hostname"
	if t.Addr.IsValid() {
		class, what = target.ClassOf(t.Addr), t.Addr.String()
	}
	switch class {
	case target.Loopback, target.LinkLocal, target.Metadata:
		return fmt.Errorf("is denied: %s is %s; add %s to the upstream's allowAddresses to permit it", what, class, class)
	}
	return fmt.Errorf("is denied: %s is %s; a unicast address is required", what, class)
}

// Rejected is a line that was not read.
type Rejected struct {
	Line   int
	Reason string // holds nothing of the line but its address
	Item   bool   // Line counts JSON items
}

func (r Rejected) String() string { return position(r.Line, r.Item) + ": " + r.Reason }

func position(n int, item bool) string {
	if item {
		return "item " + strconv.Itoa(n)
	}
	return "line " + strconv.Itoa(n)
}

// Options are what is allowed in a list.
type Options struct {
	Protocol controlplanev1.Proxy_Protocol // of lines without a scheme
	Inline   bool                          // lines may hold credentials
	Allow    []target.Class                // of addresses where no proxy is otherwise

	// The layout is detected where these are zero.
	JSON     bool              // reject anything else
	Template string            // field order, such as user:pass:host:port
	Items    string            // JSON path of the array of proxies
	Fields   map[string]string // column name or JSON path by field; see CheckField

	Zone *time.Location // of expiry times without an offset; nil = UTC
	Now  time.Time      // zero = the current time

	MaxEntries int // valid proxies beyond this number are rejected; 0 = MaxLines
}

// Parse reads a list in any supported encoding and layout. It skips blank lines, comments
// and header rows, and rejects duplicates. A problem with the whole list is reported for line 1.
func Parse(list string, o Options) (entries []Entry, rejected []Rejected) {
	r := Read(list, o)
	return r.Entries, r.Rejected
}

// Read is Parse for callers that also report the [Reader.Layout].
func Read(list string, o Options) *Reader {
	r, err := NewReader(o)
	if err == nil {
		_, err = r.Add([]byte(list))
	}
	if err != nil {
		return &Reader{Rejected: []Rejected{{Line: 1, Reason: "the list " + err.Error()}}}
	}
	return r
}

// ParseAll reads the lines of a list.
func ParseAll(lines []string, o Options) (entries []Entry, rejected []Rejected) {
	r, err := NewReader(o)
	if err != nil {
		return nil, []Rejected{{Line: 1, Reason: "the list " + err.Error()}}
	}
	r.addLines(lines)
	r.flush()
	return r.Entries, r.Rejected
}
