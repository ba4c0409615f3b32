package setup

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Lines of the application's unit.
const (
	sharedEnvLine = "\nEnvironmentFile=/etc/dona/%p.env\n"
	versionEnv    = "# Optional, and overrides those for one version. A rollback does not undo a change of the shared file.\n" +
		"EnvironmentFile=-/etc/dona/%p@%i.env\n"

	requiresProgram = "# After the package is removed, skip the unit instead of restarting it forever.\nConditionFileIsExecutable=/usr/bin/dona\n"

	doneFileFlag  = "--done-file %t/%N/done"
	restartAlways = "\nRestart=always\n"

	// Version 0.4.0 wrote this rule, which leaves the application down after systemd has stopped it.
	oldRestartComment = "\n# dona exits 0 after a retirement and 6 after a rollback. Restart only after a crash.\n"
	oldRestartRule    = "\nRestartPreventExitStatus=0 6\n"
	restartRule       = "\nRestartPreventExitStatus=6\n"
	restartComment    = "\n# Restart after anything but a retirement or a rollback (exit code 6).\n"

	// stopIfRetired follows ExecStart, because a failing ExecStopPost skips the later ones.
	stopIfRetired = `# dona exits 0 after a retirement, but also after SIGTERM. Only the done file tells them apart.
ExecStopPost=-+/bin/sh -c 'test ! -e "%t/%N/done" || test "$$EXIT_STATUS" = 6 || /bin/systemctl stop --no-block --job-mode=fail "%n"'
`
)

// planRunUnit writes the application's unit.
func (p *Plan) planRunUnit(template string) error {
	_, body, _ := strings.Cut(template, "[Unit]") // without the instructions for copying it
	unit := file{name: applicationUnit(p.Settings.Service), text: header + "[Unit]" + body, mode: 0o644}
	override := p.doneFileOverride()
	adapt := func(text string) string {
		if override == "" {
			return text
		}
		return strings.Replace(text, restartAlways, "\nRestart=on-failure\n", 1) // or a retired version would restart forever
	}
	unit.text = adapt(unit.text)
	if override != "" {
		p.warnf("%s overrides the unit's --done-file or ExecStopPost, so the application is not restarted after a SIGTERM from another program", override)
	}

	current, err := p.machine.read(unit.name)
	generated := p.state.Files[unit.name]
	edited := err == nil && digest(current) != generated
	if !edited || generated == digest(unit.text) {
		return p.planFiles([]file{unit})
	}
	repaired, ok := repairRunUnit(current)
	if !ok {
		return p.planFiles([]file{unit})
	}
	p.add("update the restart rule and the settings files in "+unit.name+", and keep your edits", func(context.Context) error {
		return p.replaceEdited(unit, adapt(repaired))
	})
	return nil
}

// replaceEdited writes text, which has both the user's edits and the changes of f.
func (p *Plan) replaceEdited(f file, text string) error {
	existing, err := os.Stat(p.machine.path(f.name))
	if err != nil {
		return err
	}
	if err := p.machine.write(f.name, text, existing.Mode().Perm()); err != nil {
		return err
	}
	p.state.Files[f.name] = digest(f.text)
	return p.state.save(p.machine)
}

// repairRunUnit updates a unit from version 0.4.0, unless the user has edited the lines concerned.
func repairRunUnit(text string) (repaired string, ok bool) {
	for _, line := range []string{sharedEnvLine, restartAlways, oldRestartRule} {
		key, _, _ := strings.Cut(line, "=")
		overridden := line != sharedEnvLine && strings.Count(text, key+"=") > 1
		if !strings.Contains(text, line) || overridden {
			return "", false
		}
	}
	command := commandLine.FindString(text)
	if command == "" {
		return "", false
	}
	text = strings.Replace(text, command, command+stopIfRetired, 1)
	text = strings.Replace(text, sharedEnvLine, sharedEnvLine+versionEnv, 1)
	if strings.Contains(command, "=/usr/bin/dona ") {
		text = strings.Replace(text, "\n\n[Service]\n", "\n"+requiresProgram+"\n[Service]\n", 1)
	}
	text = strings.Replace(text, "/guides/release.md\n", "/deploy/systemd.md\n", 1) // the manual's page
	text = strings.Replace(text, oldRestartComment, restartComment, 1)
	return strings.Replace(text, oldRestartRule, restartRule, 1), true
}

var (
	commandLine       = regexp.MustCompile(`\nExecStart=(?:.*\\\n)*.*\n`) // with its continuation lines
	setsCommand       = regexp.MustCompile(`(?m)^\s*ExecStart\s*=`)
	resetsStopCommand = regexp.MustCompile(`(?m)^\s*ExecStopPost\s*=\s*$`)
	setsDoneFile      = regexp.MustCompile(`(?m)^\s*RUN_ARGS=.*--done-file`)
)

// doneFileOverride returns a file of the user's that keeps the unit from recognizing a
// retirement, or "".
func (p *Plan) doneFileOverride() string {
	m, service := p.machine, p.Settings.Service
	for _, pattern := range []string{
		localUnits + service + "@.service",
		localUnits + service + "@*.service.d/*.conf",
		"/etc/dona/" + service + ".env",
	} {
		paths, _ := filepath.Glob(m.path(pattern)) // the pattern is valid
		for _, path := range paths {
			text, _ := os.ReadFile(path) // a file that root cannot read has no effect
			omitsDoneFile := setsCommand.Match(text) && !strings.Contains(string(text), doneFileFlag)
			if omitsDoneFile || resetsStopCommand.Match(text) || setsDoneFile.Match(text) {
				return path
			}
		}
	}
	return ""
}
