package setup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestPersistValues(t *testing.T) {
	for values, want := range map[string]string{
		"uploads/|./.next//cache|uploads": "[.next/cache uploads]",
		"none":                            "[]",
		"./none":                          "[none]",
		"none|uploads":                    "cannot be combined",
		"a/../b":                          "must not contain ..",
		".":                               "inside the application",
		"/":                               "inside the application",
		"a,b":                             "repeat the flag",
		"a+b":                             "repeat the flag",
		"data|data/cache":                 "is inside data",
	} {
		paths, err := ParsePersist(strings.Split(values, "|"))
		got := fmt.Sprint(paths)
		if err := cmp.Or(err, Application{Persist: paths}.validateApplication()); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", values, got, want)
		}
	}
}

func TestWorkerValues(t *testing.T) {
	for values, want := range map[string]string{
		`queue=rq worker --url=a 'b c' 100%`: `[{"queue" ["rq" "worker" "--url=a" "b c" "100%"]}]`,
		`queue=sh -c 'exec work "$URL" >&2'`: `"exec work \"$URL\" >&2"`,
		"none":                               "[]",
		"work secret":                        "NAME=COMMAND",
		"../a=work secret":                   "NAME=COMMAND",
		"queue= ":                            "NAME=COMMAND",
		"queue=work 'secret":                 "quote",
		"queue=work $secret":                 "no shell",
		"queue=cd secret && work":            "no shell",
		"queue=KEY=secret work":              "no shell",
		"queue=one\nqueue=two":               "given twice",
	} {
		workers, err := ParseWorkers(strings.Split(values, "\n"))
		got := fmt.Sprintf("%q", workers)
		if err := cmp.Or(err, Application{Workers: workers}.validateApplication()); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s", values, got, want)
		}
	}
}

func TestWorkersFollowTheFlags(t *testing.T) {
	m := newMachine(t)
	template := localUnits + WorkerUnit("web", "")
	m.setup(site("example.com"), "")
	if m.exists(template) {
		t.Error("a site without workers has their unit")
	}
	r := site()
	r.SetsWorkers, r.Workers = true, []Worker{{"mail", []string{"send"}}, {"queue", []string{"work"}}}
	m.setup(r, "")
	if p := m.setup(site(), ""); len(p.Settings.Workers) != 2 {
		t.Errorf("a repeated setup has the workers %q", p.Settings.Workers)
	}
	m.wantRestarts()

	r.Workers = []Worker{{"queue", []string{"work", "faster"}}}
	m.setup(r, "")
	m.wantRestarts(WorkerUnit("web", "queue"))
	if !slices.Contains(m.commands, "systemctl disable --now "+WorkerUnit("web", "mail")) {
		t.Errorf("the removed worker keeps running: %q", m.commands)
	}

	r.Workers = nil
	m.setup(r, "")
	if m.exists(template) {
		t.Error("the unit has outlived the last worker")
	}
}

func TestApplicationWarnings(t *testing.T) {
	m := newMachine(t)
	r := site("example.com")
	r.SetsPersist, r.Persist = true, []string{"/data"}
	m.rejects(r, "requires --engine docker")
	r.Engine = "docker"
	m.outputs["docker version"] = "20.10.24+dfsg1"
	m.setup(r, "").wantWarnings(t, "before Docker 28")

	m.outputs["docker version"] = "28.0.1"
	r.Persist = []string{"cache"}
	changed := m.setup(r, "")
	changed.wantWarnings(t, "no longer get /data")
	if notes := strings.Join(changed.Notes(), "\n"); !strings.Contains(notes, "dona ship web --apply-edits") {
		t.Errorf("no note says how to release the new path: %s", notes)
	}

	m.put("/etc/dona/web.env", "A=1\nexport KEY=secret\n")
	m.setup(site(), "").wantWarnings(t, "web.env, line 2: ignored")
}
