// Package release compares the working tree with the source of each release: its Go API,
// its own tests, and the changes listed since. Run it with make compat.
package release

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	root        = "../../../.."
	upgradePage = root + "/docs/operations/upgrading.md"
	changesPage = root + "/docs/operations/changes.md"

	// Each heading is followed by a release.
	actionsHeading = "### From "
	changesHeading = "## Changes since "
)

// earlyActions has the number of required actions for the releases that were followed
// by breaks. Those lists are closed, so that a new break cannot be filed under an old release.
var earlyActions = map[string]int{"0.1.0": 3, "0.2.0": 34, "0.3.0": 26}

// knownBreaks has the only later required actions that may have the class break, by release and
// by their "If you" column. The next release shipped them, so undoing one would be another break.
// Those under 0.8.0 are the cost of repairing its breaks, where both releases' scripts cannot work.
var knownBreaks = map[string][]string{
	"0.4.0": {
		"Set `evidence_wait` together with your own steps",
		"Enable a flag by editing an export in which it is a kill switch",
		"Check proxies at a vendor that blocks an account for too many connections",
		"Give `dona run` or `dona register` less time to stop than `--drain-timeout`",
	},
	"0.6.0": {"Rely on a bake to roll back a broken write"},
	"0.7.0": {
		"Have replaced `dona-compare`, and rely on the host to roll back after the promotion",
		"Run `dona-host init` as root, and then follow the links in its directory as another user, or without root's home",
	},
	"0.8.0": {
		"Have replaced `dona-compare`, use `bake`, and want server errors after the promotion only to warn",
		"Alert on `dona_alarms` for a release's notices, such as a fault that both versions have",
		"Rely on `dona ship --max-wait` to end a stalled upload, a long `--before` command or a wait for another release",
		"Rely on `dona ship --skip-checks` to fail when the site does not respond through the proxy, or on any `dona ship` to fail for your application's own status 503",
		"Remove a persistent path by leaving it out of `dona setup --persist`, or replace it with one that contains it or is inside it",
		"Run `dona compare` without `--pages` on a slow site, in a job with a short time limit",
		"Rely on the rehearsal to find a download that fails only for GET, or whose body is an error page with another type than HTML",
		"Have a worker that exits with an error within 30 s on purpose, or a tight time limit around `dona ship`",
		"Accept `empty` for a page, and want it to fail when it redirects to a login form or refreshes to a missing page",
		"Replace a list's links with one URL that another server provides, and that the version itself does not have",
		"Search the output of `dona compare` for `nothing broke`, or require empty `dead_links`, although a page has a new console error, or an unlinked page has a dead link or image",
	},
}

var (
	releaseRow  = regexp.MustCompile("(?m)^\\| ([0-9.]+) \\| `[0-9a-f]{40}` \\|")
	tableHeader = regexp.MustCompile(`(?m)^\|.*\n\|[-|]+\n`)
	heading     = regexp.MustCompile(`(?m)^(#+) `)
)

// releasedVersions returns the releases in the table of the upgrade page, oldest first.
func releasedVersions(page string) (versions []string) {
	for _, row := range releaseRow.FindAllStringSubmatch(page, -1) {
		versions = append(versions, row[1])
	}
	return versions
}

// section returns the text under a heading, including its subsections.
func section(page, title string) (text string, found bool) {
	_, text, found = strings.Cut(page, "\n"+title+"\n")
	level := strings.Index(title, " ")
	for _, match := range heading.FindAllStringSubmatchIndex(text, -1) {
		if match[3]-match[2] <= level {
			return text[:match[0]], found
		}
	}
	return text, found
}

// tableRows returns the cells of each table row, and the lines that are neither rows nor headings.
func tableRows(text string) (rows [][]string, prose []string) {
	for line := range strings.Lines(tableHeader.ReplaceAllString(text, "")) {
		line = strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(line, "| "):
			rows = append(rows, strings.Split(strings.Trim(line, "| "), " | "))
		case line != "" && !heading.MatchString(line):
			prose = append(prose, line)
		}
	}
	return rows, prose
}

// checkPromise returns the entries of both pages that break the compatibility promise.
func checkPromise(upgrade, changes string) error {
	var problems []error
	versions := releasedVersions(upgrade)
	if len(versions) == 0 {
		return errors.New("the upgrade page lists no release")
	}
	for _, version := range versions {
		actions, hasActions := section(upgrade, actionsHeading+version)
		limit, early := earlyActions[version]
		switch {
		case !hasActions:
			problems = append(problems, fmt.Errorf("the section %q is required", actionsHeading+version))
		case early:
			problems = append(problems, checkClosed(actionsHeading+version, actions, limit))
		default:
			for _, condition := range knownBreaks[version] { // each is exempt once
				actions = strings.Replace(actions, "| break | "+condition+" |", "| optional | "+condition+" |", 1)
			}
			problems = append(problems, checkRows(actions, 3, "security", "optional"))
		}
	}
	problems = append(problems, checkChanges(changes, versions[len(versions)-1]))
	return errors.Join(problems...)
}

// checkChanges requires that the page lists only the changes since the last release, so that a
// break cannot be filed under an earlier one.
func checkChanges(page, last string) error {
	title := changesHeading + last
	changed, found := section(page, title)
	if !found {
		return fmt.Errorf("the section %q is required", title)
	}
	all, _ := tableRows(page)
	listed, _ := tableRows(changed)
	if len(all) != len(listed) || strings.Count(page, changesHeading) != 1 {
		return fmt.Errorf("the page of changes may have only the section %q", title)
	}
	return checkRows(changed, 2, "addition", "correction", "security")
}

func checkClosed(title, text string, limit int) error {
	if rows, _ := tableRows(text); len(rows) > limit {
		return fmt.Errorf("%q has %d rows instead of %d; list a new change under the last release", title, len(rows), limit)
	}
	return nil
}

// checkRows requires that a section is "None.", or has only table rows that start with one of classes.
func checkRows(text string, columns int, classes ...string) error {
	var problems []error
	rows, prose := tableRows(text)
	for _, line := range prose {
		if line != "None." || len(rows) > 0 {
			problems = append(problems, fmt.Errorf("write this as a table row with a class, or remove it: %s", line))
		}
	}
	for _, row := range rows {
		if len(row) != columns || !slices.Contains(classes, row[0]) {
			problems = append(problems, fmt.Errorf("want %d columns and a class in %q; if users must edit what worked, find another way: %q", columns, classes, row))
		}
	}
	return errors.Join(problems...)
}

func TestNoNewBreaks(t *testing.T) {
	must(t, checkPromise(read(t, upgradePage), read(t, changesPage)))
}

func TestBreaksAreDetected(t *testing.T) {
	const action, change = "| Class | If you | What to do |\n|---|---|---|\n", "| Class | Change |\n|---|---|\n"
	hash := " | `" + strings.Repeat("a", 40) + "` |\n"
	known := "| break | " + knownBreaks["0.4.0"][0] + " | B |\n"
	for name, c := range map[string]struct {
		actions, earlyActions, changes string
		valid                          bool
	}{
		"nothing":                  {actions: "None.", changes: "None.", valid: true},
		"allowed actions":          {actions: action + "| security | A | B |\n| optional | C | D |", valid: true},
		"allowed changes":          {changes: change + "| addition | A |\n| correction | B |\n| security | C |", valid: true},
		"early break":              {earlyActions: action + "| break | A | B |", valid: true},
		"known break":              {actions: action + known, valid: true},
		"known break, twice":       {actions: action + known + known},
		"break beside a known one": {actions: action + known + "| break | A | B |"},
		"break":                    {changes: change + "| break | A |"},
		"break in a subsection":    {changes: "### Flags\n\n" + change + "| break | A |"},
		"change without a class":   {changes: change + "| A |"},
		"change with an action":    {changes: change + "| correction | A | Edit your script. |"},
		"action for a break":       {actions: action + "| break | A | B |"},
		"action for a correction":  {actions: action + "| correction | A | B |"},
		"action in a subsection":   {actions: "#### Scripts\n\n" + action + "| break | A | B |"},
		"action outside the table": {actions: "Edit your script."},
		"action of an old release": {earlyActions: action + strings.Repeat("| break | A | B |\n", earlyActions["0.3.0"]+1)},
		"changes by area":          {changes: "### Flags\n\n" + change + "| addition | A |\n\n### Pools\n\n" + change + "| correction | B |", valid: true},
		"change of an old release": {changes: "None.\n\n## Changes since 0.3.0\n\n" + change + "| break | A |"},
		"change in other section":  {changes: "None.\n\n## Notes\n\n" + change + "| break | A |"},
		"prose for an old release": {changes: "None.\n\n## Changes since 0.3.0\n\nEdit your script."},
	} {
		upgrade := "\n### From 0.4.0\n\n" + c.actions + "\n\n### From 0.3.0\n\n" + c.earlyActions + "\n\n## Versions\n\n| 0.3.0" + hash + "| 0.4.0" + hash
		changes := "\n## Changes since 0.4.0\n\n" + c.changes + "\n"
		if err := checkPromise(upgrade, changes); (err == nil) != c.valid {
			t.Errorf("%s: got error %v, want valid = %t", name, err, c.valid)
		}
	}
	if checkPromise("| 0.4.0"+hash, "\n## Changes since 0.4.0\n") == nil {
		t.Error("accepted a release without its required actions")
	}
	if checkPromise("\n### From 0.4.0\n\n## Versions\n\n| 0.4.0"+hash, "") == nil {
		t.Error("accepted a release without its changes")
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	must(t, err)
	return string(text)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
