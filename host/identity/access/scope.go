// Package access holds the two sources of roles besides Dodona's own SPIFFE ID
// paths: API tokens and the mapping of SPIFFE IDs to roles. Package admission enforces them.
package access

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// The operator roles.
const (
	Admin     = "admin"
	Viewer    = "viewer"
	Deployer  = "deployer"
	Evaluator = "evaluator" // may only evaluate flags
)

const maxScope = 64

// Scope lists a deployer's or evaluator's services: names, or prefixes that end in "*".
type Scope []string

// Allows reports whether the scope covers a service. It never covers an invalid
// name, such as that of the host's own audit chain.
func (s Scope) Allows(service string) bool {
	for _, pattern := range s {
		if prefix, wild := strings.CutSuffix(pattern, "*"); pattern == service || wild && strings.HasPrefix(service, prefix) {
			return limits.Service(service) == nil
		}
	}
	return false
}

// check validates the scope of a role.
func (s Scope) check(role string) error {
	switch scoped := role == Deployer || role == Evaluator; {
	case !scoped && len(s) > 0:
		return refusal.Field("services", "applies only to the deployer and evaluator roles")
	case scoped && (len(s) == 0 || len(s) > maxScope):
		return refusal.Field("services", "must list 1 to %d services for a deployer or evaluator, got %d", maxScope, len(s))
	}
	for i, pattern := range s {
		if err := refusal.Check(fmt.Sprintf("services[%d]", i), CheckPattern(pattern)); err != nil {
			return err
		}
	}
	return nil
}

// CheckPattern validates one item of a Scope.
func CheckPattern(pattern string) error {
	name, wild := strings.CutSuffix(pattern, "*")
	if wild {
		name += "x"
	}
	if limits.Service(name) != nil {
		return fmt.Errorf("must be a service name or a prefix that ends in *, got %s", limits.QuoteOrEmpty(pattern))
	}
	return nil
}
