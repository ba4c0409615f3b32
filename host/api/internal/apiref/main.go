// Command apiref generates docs/reference/api-control-plane.md and docs/reference/api-egress.md from the protocol
// descriptors and comments, the access policy of host/api, the limits in internal/spec/limits and
// host/pool/poolconfig, and the rollout state machine. It also generates docs/reference/settings.md from
// the definition of service files. "make docs" runs it at the repository
// root, and a test fails if a page is out of date.
package main

import (
	"fmt"
	"os"
)

func main() {
	if err := writePages(); err != nil {
		fmt.Fprintln(os.Stderr, "apiref: "+err.Error())
		os.Exit(1)
	}
}

func writePages() error {
	for _, p := range pages {
		text, err := reference(".", p)
		if err != nil {
			return err
		}
		if err := os.WriteFile(p.path, text, 0o644); err != nil {
			return err
		}
	}
	text, err := settingsPage(settingsTemplate)
	if err != nil {
		return err
	}
	return os.WriteFile(settingsPath, text, 0o644)
}
