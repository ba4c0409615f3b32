package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/fstest"
)

func TestVersion(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Setenv("GIT_COMMITTER_DATE", "2026-01-02T03:04:05+01:00")
	run := func(command string) {
		t.Helper()
		if out, err := exec.Command("git", strings.Fields("-c user.name=a -c user.email=a@example.org "+command)...).CombinedOutput(); err != nil {
			t.Fatalf("git %s: %v\n%s", command, err, out)
		}
	}
	expect := func(given, want string) {
		t.Helper()
		if got, _, err := resolveVersion(given); got != want || (err != nil) != (want == "") {
			t.Errorf("VERSION=%q: got %q, %v; want %q", given, got, err, want)
		}
	}
	hash := func() string { return git("rev-parse", "HEAD")[0][:12] }

	run("init")
	expect("v1.2.3-rc.1", "1.2.3-rc.1")
	for _, invalid := range []string{"", "1.2", "latest", "1.2.3 -X a=b", "../1.2.3", "1.2.3-" + strings.Repeat("a", 59)} {
		expect(invalid, "")
	}
	if err := os.CopyFS(".", fstest.MapFS{sourceVersionFile: {Data: []byte(`const Source = "1.11.0-dev"`)}}); err != nil {
		t.Fatal(err)
	}
	run("add .")
	run("commit -m one")
	expect("", "1.11.0-dev.20260102020405-"+hash())
	for _, tag := range []string{"v1.9.0", "v1.10.0", "v3", "nightly"} {
		run("tag " + tag)
	}
	expect("", "1.10.0")
	if err := os.WriteFile("new.go", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	expect("", "1.11.0-dev.20260102020405-"+hash()+"+dirty")
	run("add .")
	run("commit -m two")
	expect("", "1.11.0-dev.20260102020405-"+hash())
}
