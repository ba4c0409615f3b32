package discovery

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/dodona-project/dodona/internal/spec/limits"
)

// Bindings lists the namespaces that may add endpoints to each service. Service names are
// global, so without them any namespace could receive another's traffic.
type Bindings map[binding]bool

type binding struct{ namespace, service string }

// ParseBindings reads NAMESPACE/SERVICE pairs.
func ParseBindings(pairs []string) (Bindings, error) {
	all := Bindings{}
	for _, pair := range pairs {
		namespace, service, _ := strings.Cut(strings.TrimSpace(pair), "/")
		if len(validation.IsDNS1123Label(namespace)) > 0 || limits.Service(service) != nil {
			return nil, fmt.Errorf("must be NAMESPACE/SERVICE, such as shop/checkout, got %s", limits.QuoteOrEmpty(pair))
		}
		all[binding{namespace, service}] = true
	}
	return all, nil
}

// Has reports whether a namespace may add endpoints to a service.
func (b Bindings) Has(namespace, service string) bool { return b[binding{namespace, service}] }

// Namespaces lists the bound namespaces in order.
func (b Bindings) Namespaces() (names []string) {
	for bound := range b {
		names = append(names, bound.namespace)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// All yields each namespace and service.
func (b Bindings) All() iter.Seq2[string, string] {
	return func(yield func(namespace, service string) bool) {
		for bound := range b {
			if !yield(bound.namespace, bound.service) {
				return
			}
		}
	}
}
