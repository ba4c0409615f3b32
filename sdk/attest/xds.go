package attest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const maxNamedCallers = 100

// xdsCallers are the actors that a chain's xds.callers entries name.
type xdsCallers map[string]bool

func (x xdsCallers) add(l *line) {
	for caller := range strings.SplitSeq(l.value("callers"), ",") {
		x[caller] = true
	}
}

func (x xdsCallers) String() string {
	names := slices.Sorted(maps.Keys(x))
	if n := len(names) - maxNamedCallers; n > 0 {
		names = append(names[:maxNamedCallers], fmt.Sprintf("and %d more", n))
	}
	return strings.Join(names, ", ")
}
