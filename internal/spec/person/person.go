// Package person defines how a person is named wherever a calling service can be: by the path of
// their SPIFFE ID, person/NAME or admin/NAME. No service's name has a slash, so neither can pass
// for the other. The hosts, the mTLS servers and the CLI share it.
package person

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/name"
)

// Is reports whether a caller's name is a valid name of a person.
func Is(caller string) bool {
	kind, own, _ := strings.Cut(caller, "/")
	return (kind == "person" || kind == "admin") && name.Name(own) == nil
}

// OfPath returns the person whose SPIFFE ID has a path, or "" for any other identity.
func OfPath(path string) string {
	if caller := strings.TrimPrefix(path, "/"); Is(caller) {
		return caller
	}
	return ""
}

// CheckOr accepts a person's name, and leaves a name without a slash to checkService. The error
// continues the name of the field.
func CheckOr(caller string, checkService func(string) error) error {
	switch {
	case !strings.Contains(caller, "/"):
		return checkService(caller)
	case !Is(caller):
		return fmt.Errorf("must be a service, or a person as person/NAME or admin/NAME, got %.80q", caller)
	}
	return nil
}
