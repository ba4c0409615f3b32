package ship

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// installWithData installs a version that ships a file in its persistent path.
func (s *testSite) installWithData(page, seed string) string {
	ctx, source := s.t.Context(), s.t.TempDir()
	s.put(source+"/page", page)
	s.put(source+"/var/uploads/seed", seed)
	draft, err := s.NewDraft(ctx)
	check(s.t, err)
	defer draft.Discard(ctx)
	check(s.t, draft.Copy(ctx, source))
	check(s.t, draft.Persist(ctx))
	name, _, err := draft.ChooseName(ctx, "", s.history)
	check(s.t, err)
	check(s.t, draft.Install(ctx, name))
	return name
}

func TestVersionsShareAPersistentPath(t *testing.T) {
	s := newSite(t)
	s.unit.uid = os.Getuid()
	earlier := s.installWithData("one", "unused")
	s.Persist = []string{"var/uploads"}
	first := s.installWithData("one", "first")
	s.put(s.Dir(first)+"/var/uploads/new", "uploaded")
	if again := s.installWithData("one", "other"); again != first {
		t.Errorf("the data has changed the name from %s to %s", first, again)
	}
	second := s.installWithData("two", "second")
	check(t, s.removeDirectory(t.Context(), first))
	for file, want := range map[string]string{"seed": "first", "new": "uploaded"} {
		if got, err := readOptional(s.Dir(second) + "/var/uploads/" + file); got != want {
			t.Errorf("%s has %q, %v; want %q", file, got, err, want)
		}
	}
	for name, want := range map[string][]string{earlier: s.Persist, second: nil} {
		if got, err := s.UnsharedPaths(name); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s lacks %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestIgnoredFilesOfAPersistentPathAreReported(t *testing.T) {
	s := newSite(t)
	s.unit.uid = os.Getuid()
	s.Persist = []string{"var/uploads", "var/cache"}
	var notes []string
	s.note = func(text string) { notes = append(notes, text) }
	s.installWithData("one", "first")
	want := []string{"ignore the shipped files in var/uploads, because its data is in " + s.DataDir("var/uploads")}
	if slices.Contains(notes, want[0]) {
		t.Errorf("the first version has seeded the path, but got %q", notes)
	}
	notes = nil
	s.installWithData("one", "edited")
	if !slices.Equal(notes, want) {
		t.Errorf("got %q, want %q", notes, want)
	}
}

func TestALinkedPathGetsAdviceForStaticFiles(t *testing.T) {
	s := newSite(t)
	s.unit.uid = os.Getuid()
	s.Persist = []string{"var/uploads"}
	var notes strings.Builder
	s.note = func(text string) { notes.WriteString(text) }
	s.installWithData("one", "first")
	if !strings.Contains(notes.String(), "var/uploads is a link, which the static file servers") {
		t.Errorf("got %q", &notes)
	}
}

func TestLostPaths(t *testing.T) {
	s := newSite(t)
	s.unit.uid = os.Getuid()
	s.Persist = []string{"var/cache", "var/uploads"}
	stable := s.installWithData("one", "first")
	s.Persist = []string{"logs", "var/cache"}
	next := s.installWithData("two", "second")
	for from, want := range map[string][]string{stable: {"var/uploads"}, next: nil} {
		if got, err := s.LostPaths(from, next); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func TestWorkerLinesHideTheSettingsOfOtherVersions(t *testing.T) {
	s := newSite(t)
	s.install("one", "v1", map[string]string{"QUEUE_URL": "redis://:first-secret@127.0.0.1/0"})
	s.install("one", "v2", map[string]string{"QUEUE_URL": "redis://:second-secret@127.0.0.1/0"})
	s.units["--unit=dona-worker-web@queue.service"] = strings.Repeat("earlier\n", lastLines) + "redis://:first-secret@127.0.0.1/0\nsecond-secret"
	lines, err := s.WorkerLines(t.Context(), "queue", "v2", time.Now())
	check(t, err)
	if len(lines) != lastLines || !slices.Equal(lines[lastLines-2:], []string{"[QUEUE_URL]", "[QUEUE_URL]"}) {
		t.Errorf("got %q", lines)
	}
}

func TestManagerEnvironment(t *testing.T) {
	s := newSite(t)
	s.run = func(context.Context, ...string) (string, error) {
		return strings.Join([]string{`PLAIN=a=b`, `EMPTY=`, `FOO=$'a b'`, `HARD=$'it\'s "é"\n\\ $x\t\033\xc3\xa9'`}, "\n"), nil
	}
	want := map[string]string{"PLAIN": "a=b", "EMPTY": "", "FOO": "a b", "HARD": "it's \"é\"\n\\ $x\t\033é"}
	if got, err := s.managerEnvironment(t.Context()); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestOnlyLinksIntoTheStateDirectoryCanLeave(t *testing.T) {
	s := newSite(t)
	for target, want := range map[string]bool{
		"/var/lib/web/uploads": true, "/var/lib/web/uploads/": true, "/var/lib/web/identity-cards": true,
		"/var/lib/web": false, "/var/lib/web/": false, "/var/lib/web/.": false, "/var/lib/web/identity": false, "/var/lib/web//identity/key": false,
		"/var/lib/web/../dona": false, "/var/lib/website/uploads": false, "../../var/lib/web/uploads": false,
	} {
		if got := s.allowsLink("link", target); got != want {
			t.Errorf("%s is allowed: %t, want %t", target, got, want)
		}
	}
}

func TestRedaction(t *testing.T) {
	s := newSite(t)
	s.put(s.SharedFile(), "export STRIPE=ignored-secret\nKEY=overridden-secret # note\nURL=postgres://app:p%40ss@db/app\nDSN=host=db password=swordfish\nDEBUG=true\n")
	s.put(s.OwnFile("v1"), "KEY='first line\nsecond line'\n")
	r, err := s.redactor("v1")
	check(t, err)
	for text, want := range map[string]string{
		"got ignored-secret":           "got [ignored line]",
		"overridden-secret":            "[KEY]",
		"second line, and it is true":  "[KEY], and it is true",
		"p@ss or p%40ss, or swordfish": "[URL] or [URL], or [DSN]",

		"Ignoring invalid environment assignment 'export OLD=deleted': /etc/dona/web.env": "Ignoring invalid environment assignment [hidden]: /etc/dona/web.env",
	} {
		if got := r.redact(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestTheCommandThatStartedLastWins(t *testing.T) {
	s := newSite(t)
	earlier, err := s.TakeTicket(t.Context())
	check(t, err)
	later, err := s.TakeTicket(t.Context())
	check(t, err)
	check(t, s.Claim(later, "v2"))
	check(t, s.Claim(earlier, "v1"))
	for ticket, want := range map[Ticket]string{earlier: "v2", later: ""} {
		if got, err := s.LaterClaim(ticket); err != nil || got != want {
			t.Errorf("after command %d, got %q, %v; want %q", ticket, got, err, want)
		}
	}
}

func TestPendingEdits(t *testing.T) {
	s := newSite(t)
	s.put(s.SharedFile(), "SAME=1\nEDITED=old\nDELETED=1\nPATH=/opt\n")
	name := s.install("one", "", nil)
	s.put(s.root+"/proc/7/environ", strings.Join([]string{"SAME=1", "EDITED=old", "DELETED=1", "PATH=/opt", "COMMAND=./serve now", "INVOCATION_ID=1"}, "\x00"))
	s.put(s.SharedFile(), "SAME=1\nEDITED=new\nADDED=1\n")
	s.units[s.Unit(name)] = "MainPID=7\nEnvironment=\"COMMAND=./serve now\"\nEnvironmentFiles=" + s.SharedFile() + " (ignore_errors=no)"
	if got, err := s.PendingEdits(t.Context(), name); err != nil || !slices.Equal(got, []string{"ADDED", "DELETED", "EDITED"}) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestAVersionIsKeptWhileATaskUsesIt(t *testing.T) {
	s := newSite(t)
	r, err := s.readRecord(s.install("one", "", nil))
	check(t, err)
	task, err := openShared(s.Dir(r.name))
	check(t, err)
	if removed, err := s.removeIfUnused(t.Context(), r); removed || err != nil {
		t.Errorf("during the task, got %t, %v", removed, err)
	}
	check(t, task.Close())
	if removed, err := s.removeIfUnused(t.Context(), r); !removed || err != nil {
		t.Errorf("after the task, got %t, %v", removed, err)
	}
}

func TestWorkerThatKeepsCrashingNeedsAttention(t *testing.T) {
	w := WorkerState{Phase: WorkerRunning, Failures: 2, Since: time.Unix(1e9, 0)}
	if !w.NeedsAttention(w.Since.Add(5*time.Second)) || w.NeedsAttention(w.Since.Add(time.Hour)) {
		t.Error("want a warning only until the worker has run for a while")
	}
}
