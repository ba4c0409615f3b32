package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/envflags"
)

// minSecret is the length from which a value is hidden in output. Shorter ones, such as "true",
// would match too much.
const minSecret = 8

// Configure gives the draft the stable version's own settings with the changes, and checks that it
// can start with them. stable is empty before the first release.
func (d *Draft) Configure(ctx context.Context, stable string, changes map[string]string) error {
	s := d.site
	inherited, err := readOptional(s.ownFile(stable))
	if err != nil {
		return err
	}
	d.settings = merge(inherited, changes)
	if d.settings != "" && !s.unit.readsOwnFile {
		return fmt.Errorf("%s does not read the settings of one version; update it with: dona setup %s", s.Unit(""), s.Service)
	}
	if d.Image == nil {
		return nil
	}
	spec, err := s.containerSpec(ctx, d.Image, d.settings)
	if err != nil {
		return err
	}
	for _, volume := range spec.TemporaryVolumes(d.Image) {
		s.warnf("the data in the image's volume %s is deleted at every restart and release; to keep it, add -v NAME:%[1]s to %s in %s", volume, container.ArgsVariable, s.sharedFile())
	}
	return s.engine.Check(ctx, spec, "dona-check_"+s.Service)
}

func readOptional(name string) (string, error) {
	data, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(data), err
}

// merge keeps the other lines of a settings file as they are. The changes come first, where an
// unfinished last line cannot affect them.
func merge(text string, changes map[string]string) string {
	var lines strings.Builder
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		text = envflags.Without(text, name)
		lines.WriteString(envflags.Line(name, changes[name]))
	}
	return lines.String() + text
}

func values(text string) map[string]string {
	variables := map[string]string{}
	for name, assignment := range envflags.ParseFile(text) {
		variables[name] = assignment.Value
	}
	return variables
}

// variables returns what the unit of a version with these own settings gets.
func (s *Site) variables(own string) (map[string]string, error) {
	shared, err := readOptional(s.sharedFile())
	variables := map[string]string{container.PortVariable: s.Port, container.CommandVariable: envflags.Join(s.ImageCommand)}
	maps.Copy(variables, values(shared))
	maps.Copy(variables, values(own))
	return variables, err
}

func (s *Site) containerSpec(ctx context.Context, image *container.Image, own string) (*container.Spec, error) {
	variables, err := s.variables(own)
	if err != nil {
		return nil, err
	}
	return s.engine.NewSpec(ctx, s.Service, image, variables)
}

// redactor replaces the values of a version's settings with their names. The application's output
// goes to the log of a CI job, which more people can read than the server's journal.
func (s *Site) redactor(name string) (*strings.Replacer, error) {
	own, err := readOptional(s.ownFile(name))
	if err != nil {
		return nil, err
	}
	variables, err := s.variables(own)
	if err != nil {
		return nil, err
	}
	labels := map[string]string{}
	for variable, value := range variables {
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); len(line) >= minSecret && !container.IsOwnVariable(variable) {
				labels[line] = "[" + variable + "]"
			}
		}
	}
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) }
	var pairs []string
	for _, secret := range slices.SortedFunc(maps.Keys(labels), longestFirst) {
		pairs = append(pairs, secret, labels[secret])
	}
	return strings.NewReplacer(pairs...), nil
}
