package cliapp

import (
	"fmt"
	"strings"
)

// OmittedError ends a command that has printed all services except the corrupt ones. It returns
// nil if there are none.
func (a *App) OmittedError(corrupt []string) error {
	const maxNamed = 10
	if len(corrupt) == 0 {
		return nil
	}
	names := strings.Join(corrupt[:min(len(corrupt), maxNamed)], ", ")
	if len(corrupt) > maxNamed {
		names += fmt.Sprintf(" and %d more", len(corrupt)-maxNamed)
	}
	return a.FailAfterResultf("INTERNAL", "the output omits the services with a corrupt record: %s; run dona store check", names)
}
