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
	"proto/dona/v1": {"SharingClient.ChangeConsumers: added"},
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
