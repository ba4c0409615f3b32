// Package authz defines callers, their roles, and the services that they may act on.
// Package admission creates a [Caller] from each credential. The transports and the
// handlers in package api call its methods to authorize a request.
package authz

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/person"
)

// Role is granted by a caller's credential. Package api documents each one.
type Role string

const (
	Anyone     Role = "anyone" // implied for every caller
	Workload   Role = "workload"
	Worker     Role = "worker"
	Checker    Role = "checker"
	Host       Role = "host"
	Controller Role = "controller"
	Person     Role = "person" // also implied for every caller that has a Person
	Admin      Role = access.Admin
	Viewer     Role = access.Viewer
	Deployer   Role = access.Deployer
	Evaluator  Role = access.Evaluator
)

// Caller is an authenticated client. All calls on a connection share one, so it must not
// be modified after authentication.
type Caller struct {
	Actor string // the name in audit entries
	Roles []Role
	ID    identity.ID // without a Kind, the caller may act on behalf of any identity

	Person string            // its name in sharing rules, if its certificate is a person's
	Leaf   *x509.Certificate // nil without a client certificate
	Scope  access.Scope      // the services of a deployer or evaluator
	Mapped bool              // the role and ID come from identity.roles_file
	Token  bool              // authenticated by an API token
	Public bool              // an evaluator token that may be in a browser, so server-only flags are hidden
}

// The actors of callers that have no credential.
const (
	DevActor       = "local:dev"        // with --dev
	PlaintextActor = "plaintext:anyone" // on a host configured to serve without mTLS
)

// roleOf maps each kind of identity to its role.
var roleOf = map[identity.Kind]Role{
	identity.Service: Workload, identity.Worker: Worker, identity.Checker: Checker, identity.Admin: Admin, identity.Host: Host,
	identity.Controller: Controller, identity.Person: Person,
}

// NewCaller returns the caller that has one of Dodona's own ID paths.
func NewCaller(id identity.ID) *Caller {
	return &Caller{Actor: id.String(), ID: id, Roles: []Role{roleOf[id.Kind]}, Person: person.OfPath(id.Path())}
}

// Resolve returns the caller with a verified SPIFFE ID, or an error if the ID has no role.
func Resolve(peer spiffeid.ID, domain spiffeid.TrustDomain, roles *access.Mapping) (*Caller, error) {
	if peer.TrustDomain() != domain {
		return nil, fmt.Errorf("the peer is not in trust domain %s", domain)
	}
	grant, err := roles.Lookup(peer)
	if err != nil {
		return nil, err
	}
	if grant != nil {
		c := &Caller{Actor: peer.String(), Roles: []Role{Role(grant.Role)}, ID: grant.ID, Scope: grant.Scope, Mapped: true}
		if grant.ID.Kind == "" {
			c.Person = person.OfPath(peer.Path())
		}
		return c, nil
	}
	id, err := identity.ParseID(peer.String())
	if err != nil {
		return nil, fmt.Errorf("%.200s has no role: add it to identity.roles_file, or else its path %w", peer, err)
	}
	return NewCaller(id), nil
}

// HasRole reports whether the caller has one of the roles.
func (c *Caller) HasRole(roles ...Role) bool {
	implied := slices.Contains(roles, Anyone) || c.Person != "" && slices.Contains(roles, Person)
	return implied || slices.ContainsFunc(c.Roles, func(r Role) bool { return slices.Contains(roles, r) })
}

// Service returns the service of a workload identity, or "" for any other caller.
func (c *Caller) Service() string {
	if c.ID.Kind == identity.Service {
		return c.ID.Name
	}
	return ""
}

// Name returns the service or person that the caller is, or "" for any other caller.
func (c *Caller) Name() string { return cmp.Or(c.Service(), c.Person) }

// CallsAs returns the service or person on whose behalf the caller watches, given the one that a
// request field names. An admin may name any service or none, but no other person.
func (c *Caller) CallsAs(field, named string) (string, error) {
	mayChoose := c.HasRole(Admin) && (c.Leaf == nil || !person.Is(named))
	switch {
	case mayChoose:
		return named, nil
	case named != "" && named != c.Name():
		return "", refusal.New(refusal.Denied, "%s does not match the caller's identity", field)
	}
	return c.Name(), nil
}

// SPIFFEID is empty for a caller without a client certificate.
func (c *Caller) SPIFFEID() string {
	if c.Leaf == nil {
		return ""
	}
	return c.Actor
}

// CheckName denies a caller of the given kind if a request field names another identity.
// The error does not reveal whether that identity exists.
func (c *Caller) CheckName(kind identity.Kind, field, name string) error {
	if c.ID.Kind == kind && c.ID.Name != name {
		return refusal.New(refusal.Denied, "%s does not match the caller's identity", field)
	}
	return nil
}

type callerKey struct{}

// NewContext returns a context that carries the caller.
func NewContext(ctx context.Context, c *Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// FromContext returns the caller of an admitted call, or else a caller without roles.
func FromContext(ctx context.Context) *Caller {
	if c, ok := ctx.Value(callerKey{}).(*Caller); ok {
		return c
	}
	return &Caller{}
}
