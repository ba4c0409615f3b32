package main

import (
	"slices"
	"strings"
)

// unsupported has the names of supported packages that are exported only for Dodona's own
// programs. The package's documentation must list them too.
var unsupported = map[string][]string{
	"sdk/dona/decide": {"Caller", "CheckRules", "Compile", "CompileFor", "CompileForZone", "FlagResult", "Program", "Result", "View"},
}

// accepted has the incompatible changes since the previous release, as apidiff prints them. Add
// one only if the code in that release's user pages and examples still compiles. Empty the list
// after a release.
var accepted = map[string][]string{
	// Only a type that implements one of these interfaces without embedding it is affected.
	"proto/dona/v1": {"FlagsClient.PasteIntoRule: added", "InsightsClient.GetReleaseActions: added"},
	"sdk/dona": {
		"(*Ingress).Table: removed",

		// These types are now aliases of identical ones in package decide, which apidiff cannot follow.
		"Decision: changed from Decision to " + decide + ".Decision",
		"FlagGave: changed from FlagGave to " + decide + ".FlagGave",
		"Observation: changed from Observation to " + decide + ".Observation",
		"Outcome: changed from Outcome to " + decide + ".Outcome",
		"RequestError: changed from RequestError to " + decide + ".RequestError",
		"Pick.Decision: changed from Decision to " + decide + ".Decision",
		retyped("(*Pick).Done", "func(Outcome)"),
		retyped("(*Service).Failover", "func(context.Context, Request, Decision) (Pick, error)"),
		retyped("Observer.Decided", "func(context.Context, Observation) func(o Outcome, used bool)"),
		retyped("Observer.Evaluated", "func(context.Context, string, uint64, string, FlagGave)"),
	},
}

const decide = "github.com/dodona-project/dodona/sdk/dona/decide"

// retyped returns the message for a signature whose text is unchanged.
func retyped(name, signature string) string {
	return name + ": changed from " + signature + " to " + signature
}

func isUnsupported(module, path, name string) bool {
	return slices.Contains(unsupported[strings.TrimPrefix(path, module+"/")], name)
}

// isAccepted reports whether an incompatible change is allowed. Its message starts with its
// subject, such as "Program", "Result.Load" or "(*Program).Load".
func isAccepted(module, path, message string) bool {
	name := strings.TrimPrefix(message, "(*")
	if end := strings.IndexAny(name, ").:"); end >= 0 {
		name = name[:end]
	}
	isVersion := strings.HasPrefix(message, "SDKVersion: value changed") // as in every release
	isListed := slices.Contains(accepted[strings.TrimPrefix(path, module+"/")], message)
	return isVersion || isListed || isUnsupported(module, path, name)
}
