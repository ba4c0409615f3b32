package ship

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

// lastLines fits a stack trace and the messages of dona run that follow it.
const lastLines = 60

// sample stands for any version.
const sample = "VERSION"

// template has the properties of the site's unit, which the user may have edited.
type template struct {
	user, home   string
	uid, group   int
	moreGroups   []string
	umask        int
	readsOwnFile bool
}

// Unit returns the name of a version's unit.
func (s *Site) Unit(name string) string { return s.Service + "@" + name + ".service" }

// properties returns the values of a property that has several on separate lines.
func (s *Site) properties(ctx context.Context, unit, names string) (map[string]string, error) {
	out, err := s.run(ctx, "systemctl", "show", "--property="+names, unit)
	properties := map[string]string{}
	for line := range strings.SplitSeq(out, "\n") {
		name, value, _ := strings.Cut(line, "=")
		properties[name] = strings.TrimPrefix(properties[name]+"\n"+value, "\n")
	}
	return properties, err
}

func (s *Site) readTemplate(ctx context.Context) error {
	unit, err := s.properties(ctx, s.Unit(sample), "LoadState,User,Group,SupplementaryGroups,UMask,WorkingDirectory,EnvironmentFiles")
	switch {
	case err != nil:
		return err
	case unit["LoadState"] != "loaded", !exists(s.versionsDir()):
		return fmt.Errorf("%s or %s is missing or invalid; restore it with: dona setup %s", s.Unit(""), s.versionsDir(), s.Service)
	case !strings.Contains(unit["WorkingDirectory"], s.Dir(sample)):
		return fmt.Errorf("%s does not run a version in %s, where dona ship installs it; restore its WorkingDirectory", s.Unit(""), s.Dir(sample))
	}
	s.unit.user = cmp.Or(unit["User"], "root")
	s.unit.readsOwnFile = strings.Contains(unit["EnvironmentFiles"], s.OwnFile(sample))
	s.unit.moreGroups = strings.Fields(unit["SupplementaryGroups"])
	umask, umaskErr := strconv.ParseInt(cmp.Or(unit["UMask"], "022"), 8, 0)
	s.unit.umask = int(umask)
	if err := cmp.Or(umaskErr, s.readAccount(ctx, unit["Group"])); err != nil {
		return fmt.Errorf("cannot find the user and group of %s: %w", s.Unit(""), err)
	}
	return nil
}

// readAccount uses the user's own group if group is empty.
func (s *Site) readAccount(ctx context.Context, group string) error {
	account, err := s.getent(ctx, "passwd", s.unit.user)
	if err != nil {
		return err
	}
	if len(account) > 5 {
		s.unit.home = account[5]
	}
	if s.unit.uid, err = strconv.Atoi(account[2]); err != nil {
		return err
	}
	if group == "" {
		s.unit.group, err = strconv.Atoi(account[3])
	} else {
		s.unit.group, err = s.groupID(ctx, group)
	}
	return err
}

func (s *Site) groupID(ctx context.Context, group string) (int, error) {
	entry, err := s.getent(ctx, "group", group)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(entry[2])
}

// getent returns at least four fields.
func (s *Site) getent(ctx context.Context, database, key string) ([]string, error) {
	entry, err := s.run(ctx, "getent", database, key)
	fields := strings.Split(entry, ":")
	if err != nil || len(fields) < 4 {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%s is not in the %s database", key, database))
	}
	return fields, nil
}

type unitState struct{ running, starting, enabled bool }

func (s *Site) unitState(ctx context.Context, unit string) (unitState, error) {
	p, err := s.properties(ctx, unit, "ActiveState,UnitFileState,Job")
	stopped := p["ActiveState"] == "inactive" || p["ActiveState"] == "failed"
	return unitState{
		running: !stopped || p["Job"] != "", starting: p["ActiveState"] == "activating", enabled: strings.HasPrefix(p["UnitFileState"], "enabled"),
	}, err
}

// IsStarting reports whether a version has been started, and has not been healthy since.
func (s *Site) IsStarting(ctx context.Context, name string) (bool, error) {
	state, err := s.unitState(ctx, s.Unit(name))
	return state.starting, err
}

// IsUp reports whether a version has been healthy since its start, and would start at the next boot.
func (s *Site) IsUp(ctx context.Context, name string) (bool, error) {
	state, err := s.unitState(ctx, s.Unit(name))
	return state.running && !state.starting && state.enabled, err
}

// InUse reports whether a version is running, or would start at the next boot.
func (s *Site) InUse(ctx context.Context, name string) (bool, error) {
	state, err := s.unitState(ctx, s.Unit(name))
	return state.running || state.enabled, err
}

// Start enables a version, and returns once systemd has queued its start, which then continues without
// this process. The channel reports whether it became healthy.
func (s *Site) Start(ctx context.Context, name string) (<-chan error, error) {
	if err := s.awaitRetirement(ctx, name); err != nil {
		return nil, err
	}
	if err := s.do(ctx, "systemctl", "enable", s.Unit(name)); err != nil {
		return nil, err
	}
	stuck, err := s.isStuck(ctx, name)
	if err != nil {
		return nil, err
	}
	verb := "start"
	if stuck {
		verb = "restart"
		s.note("restart " + s.Unit(name) + ", which is not healthy yet and has outdated settings")
	}
	if err := s.do(ctx, "systemctl", verb, "--no-block", s.Unit(name)); err != nil {
		return nil, err
	}
	started := make(chan error, 1)
	go func() { started <- s.do(ctx, "systemctl", "start", s.Unit(name)) }() // it joins the queued job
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
	return s.readLog(ctx, []string{name}, fmt.Sprint("--lines=", lastLines), "--unit="+s.Unit(name))
}

// WorkerLines returns the end of a worker's log from a time at which it ran the given version. That log
// spans versions, whose settings may have been deleted. The journal dates a line when it reads it, which
// can be late, so the values of all installed versions are hidden.
func (s *Site) WorkerLines(ctx context.Context, worker, version string, since time.Time) ([]string, error) {
	installed, err := s.Versions()
	if err != nil {
		return nil, err
	}
	start := fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000)
	lines, err := s.readLog(ctx, append(installed, version), start, "--unit="+setup.WorkerUnit(s.Service, worker))
	return lines[max(0, len(lines)-lastLines):], err // with --since, --lines can select the first ones
}

// readLog hides the settings of the given versions.
func (s *Site) readLog(ctx context.Context, versions []string, selection ...string) ([]string, error) {
	redactor, err := s.redactor(versions...)
	if err != nil {
		return nil, err
	}
	_ = s.do(ctx, "journalctl", "--sync") // without it, only the newest lines can be missing
	out, err := s.run(ctx, append([]string{"journalctl", "--quiet", "--all", "--output=cat"}, selection...)...)
	return strings.FieldsFunc(redactor.redact(out), func(r rune) bool { return r == '\n' }), err
}

// ContainerPort returns the port on which a version must listen in its container, or "" for a directory.
func (s *Site) ContainerPort(ctx context.Context, name string) (string, error) {
	image, err := container.ReadImage(s.Dir(name))
	if image == nil {
		return "", err
	}
	spec, err := s.installedSpec(ctx, image, name)
	if err != nil {
		return "", err
	}
	return spec.Port(), nil
}
