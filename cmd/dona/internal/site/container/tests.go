package container

import (
	"context"
	"slices"
	"strings"
)

// networkFlags have a value, and cannot be combined with the host's network.
var networkFlags = []string{"--network", "--net", "--network-alias", "--net-alias", "--ip", "--ip6", "--link", "--link-local-ip", "--mac-address"}

// Tests runs a version's test command in a container of its image. That container uses this machine's
// network instead of the version's, because {url} is on loopback.
type Tests struct {
	engine Engine
	spec   Spec
	name   string
}

// NewTests returns the container of a version's tests.
func (e Engine) NewTests(s *Spec, service, variant string) *Tests {
	t := &Tests{engine: e, spec: *s, name: "dona-test_" + service + "_" + variant}
	t.spec.flags = []string{"--network", "host"}
	for i := 0; i < len(s.flags); i++ {
		name, _, hasValue := strings.Cut(s.flags[i], "=")
		switch {
		case !slices.Contains(networkFlags, name):
			t.spec.flags = append(t.spec.flags, s.flags[i])
		case !hasValue:
			i++
		}
	}
	return t
}

// Shell returns the program that runs a command with dir mounted. The mask lets this user read and
// delete what the image's user has written there.
func (t *Tests) Shell(command, dir string) []string {
	spec := t.spec
	spec.flags = slices.Concat(spec.flags, []string{"--mount", "type=bind,source=" + dir + ",target=" + dir})
	return spec.Task(t.name, []string{"/bin/sh", "-c", "umask 0; " + command}, false)
}

// Remove kills and deletes the container, if it exists.
func (t *Tests) Remove(ctx context.Context) error { return t.engine.Remove(ctx, t.name) }
