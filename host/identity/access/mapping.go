package access

import (
	"cmp"
	"fmt"
	"path"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

const maxRules = 10_000

// kinds are the roles that act as one of Dodona's own identities.
var kinds = map[string]identity.Kind{"workload": identity.Service, "worker": identity.Worker, "checker": identity.Checker}

// Mapping assigns roles to SPIFFE IDs. It is immutable, and nil maps nothing.
type Mapping struct {
	exact    map[string]rule
	patterns []rule
}

type rule struct {
	id, role, name, environment string
	scope                       Scope
}

// A Grant is what a mapped SPIFFE ID may do.
type Grant struct {
	Role  string
	Scope Scope       // of a deployer
	ID    identity.ID // of a workload, worker or checker
}

// LoadMapping reads a roles file. The error lists every problem with its line.
func LoadMapping(file, trustDomain string) (*Mapping, error) {
	text, err := strict.Load(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	m, seen := &Mapping{exact: map[string]rule{}}, map[string]bool{}
	add := func(_ int, item strict.Value) {
		r := readRule(item, trustDomain)
		switch {
		case r.id != "" && seen[r.id]:
			item.Refuse("repeats the ID %s", limits.Quote(r.id))
		case strings.Contains(r.id, "*"):
			m.patterns = append(m.patterns, r)
		default:
			m.exact[r.id] = r
		}
		seen[r.id] = true
	}
	if err := strict.Read(file, text, func(root strict.Value) {
		root.Fields(strict.Fields{"identities": func(v strict.Value) { v.Items(maxRules, add) }}, "identities")
	}); err != nil {
		return nil, err
	}
	return m, nil
}

func readRule(item strict.Value, trustDomain string) (r rule) {
	var sample spiffeid.ID // an ID that the rule matches
	item.NotEmpty("services", "name")
	item.Fields(strict.Fields{
		"id": func(v strict.Value) {
			v.String(&r.id, func(id string) (err error) {
				sample, err = spiffeid.FromString(strings.ReplaceAll(id, "*", "x"))
				if err != nil || !strings.HasPrefix(id, "spiffe://"+trustDomain+"/") {
					return fmt.Errorf("must be a SPIFFE ID that starts with spiffe://%s/, got %s", trustDomain, limits.Quote(id))
				}
				if identity.IsRehearsal(sample) {
					return fmt.Errorf("is the path of a rehearsal, which cannot have a role, got %s", limits.Quote(id))
				}
				if hasFixedRole(sample) && strings.Contains(id, "*") {
					return fmt.Errorf("is a pattern for Dodona's own ID paths, which must be listed individually, got %s", limits.Quote(id))
				}
				return nil
			})
		},
		"role": func(v strict.Value) {
			roles := []string{Admin, Viewer, Deployer, "workload", "worker", "checker"}
			if i := v.Enum(roles...); i >= 0 {
				r.role = roles[i]
			}
		},
		"name":        func(v strict.Value) { v.String(&r.name, limits.Name) },
		"environment": func(v strict.Value) { v.String(&r.environment, limits.Name) },
		"services": func(v strict.Value) {
			v.Items(maxScope, func(i int, service strict.Value) {
				r.scope = append(r.scope, "")
				service.String(&r.scope[i], nil)
			})
		},
	}, "id", "role")
	if r.role == "" || sample.IsZero() {
		return r
	}
	kind := kinds[r.role]
	_, err := r.grant(sample)
	switch err = cmp.Or(r.scope.check(r.role), err); {
	case kind == "" && r.name != "":
		item.Refuse("has a name, which applies only to workloads, workers and checkers")
	case (kind == identity.Worker || kind == identity.Checker) != (r.environment != ""):
		item.Refuse("must have an environment if the role is worker or checker, and none otherwise")
	case err != nil:
		item.Refuse("is invalid: %v", err)
	}
	return r
}

// Lookup returns the grant of the exact rule for an ID, or else of the first matching
// pattern, or nil. Patterns never change the role of one of Dodona's own ID paths, and no
// rule gives a role to a rehearsal.
func (m *Mapping) Lookup(peer spiffeid.ID) (*Grant, error) {
	if m == nil || identity.IsRehearsal(peer) {
		return nil, nil
	}
	if r, ok := m.exact[peer.String()]; ok {
		return r.grant(peer)
	}
	if hasFixedRole(peer) {
		return nil, nil
	}
	isPerson := person.OfPath(peer.Path()) != ""
	for _, r := range m.patterns {
		if isPerson && !strings.Contains(r.id, "/person/") { // a pattern for other IDs must not give a person a role
			continue
		}
		if ok, _ := path.Match(r.id, peer.String()); ok { // * is the only special character in a valid rule
			return r.grant(peer)
		}
	}
	return nil, nil
}

// hasFixedRole reports whether an ID has one of Dodona's own paths, which no pattern matches. The
// exception is person/<name>, which manages nothing unless it is mapped.
func hasFixedRole(peer spiffeid.ID) bool {
	id, err := identity.ParseID(peer.String())
	return err == nil && id.Kind != identity.Person
}

func (r rule) grant(peer spiffeid.ID) (g *Grant, err error) {
	g = &Grant{Role: r.role, Scope: r.scope}
	if kind := kinds[r.role]; kind != "" {
		as := identity.ID{Kind: kind, Environment: r.environment, Name: cmp.Or(r.name, path.Base(peer.Path()))}
		if g.ID, err = identity.ParsePath(peer.TrustDomain().Name(), as.Path()); err != nil {
			return nil, fmt.Errorf("the %s that %.200s maps to %w", r.role, peer, err)
		}
	}
	return g, nil
}
