package identity

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
)

// Kind is what an identity is for.
type Kind string

// The kinds of identities, and what follows spiffe://<trust domain>/ in each.
const (
	Service Kind = "svc"     // svc/<service>
	Worker  Kind = "worker"  // <environment>/worker/<id>
	Checker Kind = "checker" // <environment>/checker/<id>
	Admin   Kind = "admin"   // admin/<name>
	Host    Kind = "host"    // host/<id>

	Controller Kind = "controller" // controller/<name>
	Person     Kind = "person"     // person/<name>

	// Rehearsal is rehearsal/<service>. ParseID rejects it, so it has no role, token or renewal.
	Rehearsal Kind = "rehearsal"
	// Probe is host-probe/<service>, which ParseID rejects too.
	Probe Kind = "host-probe"
)

// MaxIDLen bounds a SPIFFE ID, in bytes.
const MaxIDLen = 2048

const scheme = "spiffe://"

// ID is an identity of a trust domain. Two are the same when their texts are, byte for
// byte: nothing is ever normalised.
type ID struct {
	TrustDomain string
	Kind        Kind
	Environment string // of workers and checkers
	Name        string
}

// String is the SPIFFE ID.
func (id ID) String() string { return scheme + id.TrustDomain + "/" + id.Path() }

// Path is what follows the trust domain and its slash.
func (id ID) Path() string {
	if id.Environment != "" {
		return id.Environment + "/" + string(id.Kind) + "/" + id.Name
	}
	return string(id.Kind) + "/" + id.Name
}

// ParseID reads a SPIFFE ID of one of the known kinds. The error continues the name of
// what held it.
func ParseID(text string) (ID, error) {
	if len(text) > MaxIDLen {
		return ID{}, fmt.Errorf("is too large: %d bytes, maximum %d", len(text), MaxIDLen)
	}
	rest, ok := strings.CutPrefix(text, scheme)
	domain, path, both := strings.Cut(rest, "/")
	if !ok || !both || !validDomain(domain) {
		return ID{}, fmt.Errorf("must be %[2]s<trust domain>/<path>, with only a-z, 0-9 and ._- in the trust domain, got %[1]s", limits.QuoteOrEmpty(text), scheme)
	}
	return parsePath(domain, path)
}

// ParsePath reads what follows the trust domain: "svc/<service>", "admin/<name>",
// "<environment>/worker/<id>" and so on. The error continues the field's name.
func ParsePath(trustDomain, path string) (ID, error) {
	if len(scheme)+len(trustDomain)+1+len(path) > MaxIDLen {
		return ID{}, fmt.Errorf("is too long: %d bytes, maximum %d including the trust domain", len(path), MaxIDLen)
	}
	return parsePath(trustDomain, path)
}

func parsePath(domain, path string) (ID, error) {
	parts := strings.SplitN(path, "/", 4)
	id := ID{TrustDomain: domain}
	known := false
	switch len(parts) {
	case 2:
		id.Kind, id.Name = Kind(parts[0]), parts[1]
		known = slices.Contains([]Kind{Service, Admin, Host, Controller, Person}, id.Kind)
	case 3:
		id.Environment, id.Kind, id.Name = parts[0], Kind(parts[1]), parts[2]
		known = id.Kind == Worker || id.Kind == Checker
	}
	if !known {
		return ID{}, fmt.Errorf("must be svc/<service>, <environment>/worker/<id>, <environment>/checker/<id>, admin/<name>, person/<name>, controller/<name> or host/<id>, got %s", limits.QuoteOrEmpty(path))
	}
	for _, part := range parts {
		if spiffeid.ValidatePathSegment(part) != nil {
			return ID{}, fmt.Errorf("has the invalid segment %s: segments may contain only A-Z, a-z, 0-9 and ._- and must not be \".\" or \"..\"", limits.QuoteOrEmpty(part))
		}
	}
	if id.Kind == Service {
		if err := limits.Service(id.Name); err != nil {
			return ID{}, fmt.Errorf("has an invalid service name: %w", err)
		}
	}
	if id.Kind == Person && !person.Is(path) {
		return ID{}, fmt.Errorf("must have a name of at most 128 characters that begins with a letter or digit, got %s", limits.Quote(id.Name))
	}
	return id, nil
}

func validDomain(s string) bool {
	_, err := spiffeid.TrustDomainFromString(s)
	return err == nil && len(s) <= 255
}
