package setup

import (
	"os"
	"strings"
	"testing"
)

const webUnit = localUnits + "web@.service"

// upgradedMachine was set up with the unit of version 0.4.0, and now has the current package.
func upgradedMachine(t *testing.T) *fakeMachine {
	m := newMachine(t)
	released, err := os.ReadFile("testdata/dona-run-0.4.0.service")
	if err != nil {
		t.Fatal(err)
	}
	current := m.text(runTemplate)
	m.put(runTemplate, string(released))
	m.setup(site("example.com"), "")
	m.put(runTemplate, current)
	return m
}

func (m *fakeMachine) text(name string) string {
	m.t.Helper()
	text, err := m.read(name)
	if err != nil {
		m.t.Fatal(err)
	}
	return text
}

func TestRepeatRepairsTheUnit(t *testing.T) {
	fresh := newMachine(t)
	fresh.setup(site("example.com"), "")
	for name, edit := range map[string]*strings.Replacer{
		"unedited": strings.NewReplacer(),
		"edited":   strings.NewReplacer("RestartSec=3", "RestartSec=9", "User=%p", "User=%p\nMemoryMax=1G"),
	} {
		m := upgradedMachine(t)
		m.put(webUnit, edit.Replace(m.text(webUnit)))
		m.put("/etc/dona/web.env", "SECRET=1\n")
		for range 2 {
			if p := m.setup(site(), ""); len(p.Warnings) > 0 {
				t.Errorf("%s: warnings: %q", name, p.Warnings)
			}
			if got, want := m.text(webUnit), edit.Replace(fresh.text(webUnit)); got != want {
				t.Errorf("%s: got:\n%s\nwant:\n%s", name, got, want)
			}
			m.wantFile("/etc/dona/web.env", "SECRET=1")
			m.wantRestarts()
		}
	}
}

func TestRepeatKeepsAnEditedRestartRule(t *testing.T) {
	for _, rule := range []string{"Restart=no", "Restart=always\nRestart=no", "Restart=always\nRestartPreventExitStatus=78"} {
		m := upgradedMachine(t)
		edited := strings.Replace(m.text(webUnit), "Restart=always", rule, 1)
		m.put(webUnit, edited)
		p := m.setup(site(), "")
		if m.text(webUnit) != edited || !strings.Contains(strings.Join(p.Warnings, ""), "web@.service.new") {
			t.Errorf("%q: warnings %q, unit:\n%s", rule, p.Warnings, m.text(webUnit))
		}
	}
}

func TestRetiredVersionStaysDownWithoutTheDoneFile(t *testing.T) {
	const dropIn = webUnit + ".d/override.conf"
	for _, c := range []struct{ file, text, want string }{
		{dropIn, "[Service]\nExecStart=\nExecStart=/usr/bin/dona run %p --variant %i -- ./start\n", "on-failure"},
		{dropIn, "[Service]\nExecStopPost=\n", "on-failure"},
		{"/etc/dona/web.env", "RUN_ARGS=--done-file /tmp/done\n", "on-failure"},
		{dropIn, "[Service]\nExecStart=\nExecStart=/usr/bin/dona run %p --variant %i --done-file %t/%N/done -- ./start\n", "always"},
		{dropIn, "[Service]\nExecStartPre=/bin/true\nExecStopPost=/bin/true\n", "always"},
	} {
		m := upgradedMachine(t)
		m.put(c.file, c.text)
		p := m.setup(site(), "")
		m.wantFile(webUnit, "\nRestart="+c.want+"\nRestartPreventExitStatus=6\n")
		if warned := strings.Contains(strings.Join(p.Warnings, ""), c.file); warned != (c.want == "on-failure") {
			t.Errorf("%q: warnings %q", c.text, p.Warnings)
		}
	}
}
