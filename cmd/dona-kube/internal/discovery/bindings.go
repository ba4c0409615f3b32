package discovery

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/dodona-project/dodona/host/limits"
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
