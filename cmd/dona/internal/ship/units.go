package ship

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/backoff"
)

// lastLines fits a stack trace and the messages of dona run that follow it.
const lastLines = 60

// template has the properties of the site's unit, which may be edited or from an earlier release.
type template struct {
	user         string
	group        int
	readsOwnFile bool
}

// Unit returns the name of a version's unit.
func (s *Site) Unit(name string) string { return s.Service + "@" + name + ".service" }

// properties joins the values of a property that has several.
func (s *Site) properties(ctx context.Context, unit, names string) (map[string]string, error) {
	out, err := s.run(ctx, "systemctl", "show", "--property="+names, unit)
	properties := map[string]string{}
	for line := range strings.SplitSeq(out, "\n") {
		name, value, _ := strings.Cut(line, "=")
		properties[name] += value
	}
	return properties, err
}

func (s *Site) readTemplate(ctx context.Context) error {
	const sample = "VERSION"
	unit, err := s.properties(ctx, s.Unit(sample), "LoadState,User,Group,WorkingDirectory,EnvironmentFiles")
	switch {
	case err != nil:
		return err
	case unit["LoadState"] != "loaded", !exists(s.versionsDir()):
		return fmt.Errorf("%s or %s is missing or invalid; restore it with: dona setup %s", s.Unit(""), s.versionsDir(), s.Service)
	case !strings.Contains(unit["WorkingDirectory"], s.Dir(sample)):
		return fmt.Errorf("%s does not run a version in %s, where dona ship installs it; restore its WorkingDirectory", s.Unit(""), s.Dir(sample))
	}
	s.unit.user = cmp.Or(unit["User"], "root")
	s.unit.readsOwnFile = strings.Contains(unit["EnvironmentFiles"], s.ownFile(sample))
	if s.unit.group, err = s.groupID(ctx, s.unit.user, unit["Group"]); err != nil {
		return fmt.Errorf("cannot find the group of %s: %w", s.Unit(""), err)
	}
	return nil
}

// groupID returns the user's own group if group is empty.
func (s *Site) groupID(ctx context.Context, user, group string) (int, error) {
	database, key, column := "group", group, 2
	if group == "" {
		database, key, column = "passwd", user, 3
	}
	entry, err := s.run(ctx, "getent", database, key)
	fields := strings.Split(entry, ":")
	if err != nil || len(fields) <= column {
		return 0, fmt.Errorf("%s is not in the %s database", key, database)
	}
	return strconv.Atoi(fields[column])
}

type unitState struct{ running, enabled bool }

func (s *Site) unitState(ctx context.Context, unit string) (unitState, error) {
	p, err := s.properties(ctx, unit, "ActiveState,UnitFileState,Job")
	stopped := p["ActiveState"] == "inactive" || p["ActiveState"] == "failed"
	return unitState{running: !stopped || p["Job"] != "", enabled: strings.HasPrefix(p["UnitFileState"], "enabled")}, err
}

// InUse reports whether a version is running, or would start at the next boot.
func (s *Site) InUse(ctx context.Context, name string) (bool, error) {
	state, err := s.unitState(ctx, s.Unit(name))
	return state.running || state.enabled, err
}

// Start enables a version. The channel reports whether it became healthy. The start continues
// after ctx has ended.
func (s *Site) Start(ctx context.Context, name string) (<-chan error, error) {
	if err := s.awaitRetirement(ctx, name); err != nil {
		return nil, err
	}
	if err := s.do(ctx, "systemctl", "enable", s.Unit(name)); err != nil {
		return nil, err
	}
	started := make(chan error, 1)
	go func() { started <- s.do(ctx, "systemctl", "start", s.Unit(name)) }()
	return started, nil
}

// Stop drains, stops and disables a version.
func (s *Site) Stop(ctx context.Context, name string) error {
	if err := s.awaitRetirement(ctx, name); err != nil {
		return err
	}
	return s.do(ctx, "systemctl", "disable", "--now", s.Unit(name))
}

// awaitRetirement waits for a version that the host has told to exit. A start would have no effect
// on it, and a stop would cut its drain short.
func (s *Site) awaitRetirement(ctx context.Context, name string) error {
	for exists(filepath.Join(s.root, "run", s.Service+"@"+name, "done")) {
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}

// LastLines returns the end of a version's log, without the values of its settings.
func (s *Site) LastLines(ctx context.Context, name string) ([]string, error) {
	redactor, err := s.redactor(name)
	if err != nil {
		return nil, err
	}
	_ = s.do(ctx, "journalctl", "--sync") // without it, only the newest lines can be missing
	out, err := s.run(ctx, "journalctl", "--quiet", "--all", "--output=cat", fmt.Sprint("--lines=", lastLines), "--unit="+s.Unit(name))
	return strings.FieldsFunc(redactor.Replace(out), func(r rune) bool { return r == '\n' }), err
}
