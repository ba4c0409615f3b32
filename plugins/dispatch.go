package plugins

import (
	"fmt"
	"os"

	"github.com/dodona-project/dodona/internal/protocol/handshake"
	"github.com/dodona-project/dodona/plugins/internal/watchdog"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// builtinArg is the hidden first argument with which a program becomes one of
// its built-in plugins; the second one names it.
const builtinArg = "__dona-plugin"

// Dispatch turns this process into a built-in plugin or the watchdog
// when the host started it as one, and then never returns. Otherwise it only keeps
// descriptors that the process inherited from its plugins.
// It has to be the first statement of main of a program that makes a Host:
// nothing may be opened, listened on or printed before it.
func Dispatch(builtins []*plugin.Plugin) {
	if len(os.Args) < 2 || (os.Args[1] != builtinArg && os.Args[1] != watchdog.Arg) {
		keepInherited()
		return
	}
	if os.Getenv(handshake.CookieKey) != handshake.CookieValue {
		fmt.Fprintf(os.Stderr, "%s is an internal argument that the host uses to start plugins\n", os.Args[1])
		os.Exit(2)
	}
	if os.Args[1] == watchdog.Arg {
		watchdog.Main()
		os.Exit(0)
	}
	if len(os.Args) > 2 {
		id, err := parseID(os.Args[2])
		for _, p := range builtins {
			if err == nil && (ID{kindOf(p.Kind()), p.Name()}) == id {
				plugin.Serve(p)
			}
		}
	}
	fmt.Fprintf(os.Stderr, "%s %q: no such built-in\n", builtinArg, os.Args[2:])
	os.Exit(2)
}

// BuiltinArgs are the arguments with which a program that calls Dispatch becomes
// one of its built-in plugins. Conformance tests start built-ins so.
func BuiltinArgs(id ID) []string { return []string{builtinArg, id.String()} }
