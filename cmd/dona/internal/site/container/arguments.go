package container

import (
	"path"
	"slices"
	"strings"
)

// flagValues lists what follows each use of the named flags.
func flagValues(args []string, names ...string) (values []string) {
	for i, arg := range args {
		for _, name := range names {
			rest, found := strings.CutPrefix(arg, name)
			switch {
			case !found:
			case rest == "" && i+1 < len(args):
				values = append(values, args[i+1])
			case rest == "", rest[0] == '=', len(name) == len("-p"):
				values = append(values, strings.TrimPrefix(rest, "="))
			}
		}
	}
	return values
}

// option returns one value of a list such as type=bind,source=/data. It returns any other text as it is.
func option(list string, keys ...string) string {
	for field := range strings.SplitSeq(list, ",") {
		if key, value, found := strings.Cut(field, "="); found && slices.Contains(keys, key) {
			return value
		}
	}
	return list
}

func networks(args []string) (names []string) {
	for _, value := range flagValues(args, "--network", "--net") {
		names = append(names, option(value, "name"))
	}
	if len(names) == 0 {
		return []string{"bridge"}
	}
	return names
}

func mountSources(args []string) (sources []string) {
	for _, value := range flagValues(args, "-v", "--volume", "--mount") {
		source, _, _ := strings.Cut(option(value, "source", "src"), ":")
		sources = append(sources, source)
	}
	return sources
}

func mountTargets(args []string) (targets []string) {
	for _, value := range flagValues(args, "-v", "--volume") {
		parts := strings.Split(value, ":")
		targets = append(targets, path.Clean(parts[min(1, len(parts)-1)]))
	}
	for _, value := range flagValues(args, "--mount", "--tmpfs") {
		target, _, _ := strings.Cut(option(value, "target", "destination", "dst"), ":")
		targets = append(targets, path.Clean(target))
	}
	return targets
}

// Warnings describes what is unsafe about a user's own command, if that starts a container.
func Warnings(command []string) (warnings []string) {
	// The command may be the script of sh -c.
	words := strings.FieldsFunc(strings.Join(command, " "), func(r rune) bool { return strings.ContainsRune(" \t\n'\";", r) })
	start := slices.IndexFunc(words, func(word string) bool {
		return slices.Contains([]string{Docker, "podman", "nerdctl"}, strings.TrimSuffix(path.Base(word), "-compose"))
	})
	if start < 0 {
		return nil
	}
	args := words[start+1:]
	isCompose := strings.HasSuffix(words[start], "-compose") || slices.Contains(args, "compose")
	if isCompose && slices.Contains(args, "up") {
		warnings = append(warnings, "with compose up, each version gets empty volumes or replaces the stable version's containers; "+
			"keep only the database in Compose, and see docs/deploy/ship.md#from-compose")
	}
	publishesAll := slices.Contains(args, "-P") || slices.Contains(args, "--publish-all")
	if publishesAll || slices.ContainsFunc(flagValues(args, "-p", "--publish"), isOnAllAddresses) {
		warnings = append(warnings, "the container's port is published on all addresses, ahead of firewall rules; "+
			"add the address that dona registers, as in -p '127.0.0.1:{port}:8000'")
	}
	return warnings
}

// isOnAllAddresses ignores a lone port, which is more often a flag of the application.
func isOnAllAddresses(mapping string) bool {
	return strings.Count(mapping, ":") == 1 || strings.HasPrefix(mapping, "0.0.0.0:") || strings.HasPrefix(mapping, "[::]:")
}
