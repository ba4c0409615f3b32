package ship

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// CheckSettings warns about the lines of the shared file and of a version's own file that systemd
// ignores or may misread. It fails if systemd cannot read one of them.
func (s *Site) CheckSettings(name string) error {
	for _, file := range []string{s.SharedFile(), s.OwnFile(name)} {
		warnings, err := checkFile(file)
		if err != nil {
			return err
		}
		for _, warning := range warnings {
			s.warnf("%s", warning)
		}
	}
	return nil
}

func checkFile(name string) (warnings []string, err error) {
	text, err := readOptional(name)
	if err != nil {
		return nil, err
	}
	return envflags.CheckFile(name, text)
}

// Configure gives the draft the stable version's own settings with the changes, and checks that it
// can start with them. stable is empty before the first release.
func (d *Draft) Configure(ctx context.Context, stable string, changes map[string]string) error {
	s := d.site
	inherited, err := readOptional(s.OwnFile(stable))
	if err != nil {
		return err
	}
	d.settings = merge(inherited, changes)
	if d.settings != "" && !s.unit.readsOwnFile {
		return fmt.Errorf("%s does not read the settings of one version; update it with: dona setup %s", s.Unit(""), s.Service)
	}
	if err := s.recordOverrides(changes); err != nil {
		return err
	}
	if d.Image == nil {
		return nil
	}
	if d.spec, err = s.containerSpec(ctx, d.Image, d.settings); err != nil {
		return err
	}
	return s.engine.Check(ctx, d.spec, s.checkContainer())
}

func (s *Site) checkContainer() string { return "dona-check_" + s.Service }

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

// readValues lets each file override the earlier ones. A missing file is empty.
func readValues(files ...string) (map[string]string, error) {
	variables := map[string]string{}
	for _, file := range files {
		text, err := readOptional(file)
		if err != nil {
			return nil, err
		}
		maps.Copy(variables, values(text))
	}
	return variables, nil
}

// variables returns what the container of a version with these own settings is made from.
func (s *Site) variables(own string) (map[string]string, error) {
	shared, err := readOptional(s.SharedFile())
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

func (s *Site) installedSpec(ctx context.Context, image *container.Image, name string) (*container.Spec, error) {
	own, err := readOptional(s.OwnFile(name))
	if err != nil {
		return nil, err
	}
	return s.containerSpec(ctx, image, own)
}

// ChangedVariables lists the variables that differ between the files of two versions.
func (s *Site) ChangedVariables(from, to string) ([]string, error) {
	before, beforeErr := readValues(s.SharedFile(), s.OwnFile(from))
	after, afterErr := readValues(s.SharedFile(), s.OwnFile(to))
	delete(before, envflags.Test) // it is not passed on like a variable
	delete(after, envflags.Test)
	names := slices.Concat(differing(before, after), differing(after, before))
	slices.Sort(names)
	return slices.Compact(names), errors.Join(beforeErr, afterErr)
}

// LostVariables lists the variables of another version's own file to which a version gives another
// value, or none.
func (s *Site) LostVariables(other, name string) ([]string, error) {
	before, beforeErr := readValues(s.OwnFile(other))
	after, afterErr := readValues(s.SharedFile(), s.OwnFile(name))
	delete(before, envflags.Test)
	return differing(before, after), errors.Join(beforeErr, afterErr)
}

// differing lists the variables of want that got lacks, or has with another value.
func differing(want, got map[string]string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if value, found := got[name]; !found || value != want[name] {
			names = append(names, name)
		}
	}
	return names
}

// overridesFile has a keyed hash of each value that the shared file had when --env-file overrode it.
func (s *Site) overridesFile() string { return filepath.Join(s.stateDir(), "overrides.json") }

func (s *Site) readOverrides() (map[string]string, error) {
	text, err := readOptional(s.overridesFile())
	var overrides map[string]string
	if json.Unmarshal([]byte(text), &overrides) != nil || overrides == nil {
		return map[string]string{}, err // without it, every overridden value counts as an edit
	}
	return overrides, err
}

func (s *Site) recordOverrides(changes map[string]string) error {
	if len(changes) == 0 {
		return nil
	}
	shared, sharedErr := readValues(s.SharedFile())
	overrides, err := s.readOverrides()
	if err := errors.Join(sharedErr, err); err != nil {
		return err
	}
	for name := range changes {
		if overrides[name], err = s.hash(name, map[string]string{name: shared[name]}); err != nil {
			return err
		}
	}
	return writeJSON(s.overridesFile(), overrides)
}

// OverriddenEdits lists the variables that were edited in the shared file, although a version's own
// file overrides them.
func (s *Site) OverriddenEdits(name string) (names []string, err error) {
	shared, sharedErr := readValues(s.SharedFile())
	effective, ownErr := readValues(s.SharedFile(), s.OwnFile(name))
	overrides, err := s.readOverrides()
	if err := errors.Join(sharedErr, ownErr, err); err != nil {
		return nil, err
	}
	for _, variable := range differing(shared, effective) {
		hash, err := s.hash(variable, map[string]string{variable: shared[variable]})
		if err != nil {
			return nil, err
		}
		if hash != overrides[variable] {
			names = append(names, variable)
		}
	}
	return names, nil
}
