package setup

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const testData = "/srv/web/.persist/"

func persisting(paths ...string) Request {
	r := site("example.com")
	r.SetsPersist, r.Persist = true, paths
	return r
}

func unpersisting(r Request, paths ...string) Request {
	r.Unpersist = paths
	return r
}

// newSiteWithData returns a machine whose only persistent path has one file.
func newSiteWithData(t *testing.T, name, file string) *fakeMachine {
	m := newMachine(t)
	m.setup(persisting(name), "")
	m.put(testData+DataName(name)+"/"+file, "rows")
	return m
}

func (m *fakeMachine) wantPersist(want ...string) {
	m.t.Helper()
	saved, err := loadState(&m.Machine)
	if err != nil {
		m.t.Fatal(err)
	}
	if got := saved.find("web").Persist; !slices.Equal(got, want) {
		m.t.Errorf("saved the paths %q, want %q", got, want)
	}
}

func (p *Plan) wantNotices(t *testing.T, parts ...string) {
	t.Helper()
	if !slices.EqualFunc(p.Notices, parts, strings.Contains) {
		t.Errorf("got the notices %q, want %q", p.Notices, parts)
	}
}

func TestAnOmittedPathWithDataIsKept(t *testing.T) {
	m := newSiteWithData(t, "storage/db", "app.sqlite")
	for range 2 {
		p := m.setup(persisting(".next/cache"), "")
		p.wantNotices(t, "storage/db stays persistent, because it has data in /srv/web/.persist/storage+db; to remove it, run: dona setup web --unpersist storage/db")
		p.wantWarnings(t)
		m.wantPersist(".next/cache", "storage/db")
	}

	p := m.setup(persisting("storage/db", "uploads"), "") // no version has had the cache
	p.wantNotices(t, "no longer get the persistent path .next/cache")
	p.wantWarnings(t, "no longer get .next/cache")
	m.wantPersist("storage/db", "uploads")

	if err := os.Mkdir(m.path(testData+"uploads"), 0o755); err != nil { // the first upload can precede the next release
		t.Fatal(err)
	}
	m.setup(persisting("storage/db"), "").wantNotices(t, "uploads stays persistent")
	m.wantPersist("storage/db", "uploads")
}

func TestAPathIsRemovedExplicitly(t *testing.T) {
	for _, c := range []struct {
		request Request
		want    []string
	}{
		{unpersisting(site(), "storage/db"), nil},
		{unpersisting(persisting("uploads"), "storage/db"), []string{"uploads"}},
		{persisting(), nil}, // --persist none
	} {
		m := newSiteWithData(t, "storage/db", "app.sqlite")
		m.setup(c.request, "").wantNotices(t, "no longer get the persistent path storage/db")
		m.wantPersist(c.want...)
		m.wantFile(testData+"storage+db/app.sqlite", "rows")
		m.setup(unpersisting(site(), "storage/db"), "").wantWarnings(t, "has no effect")
	}
}

func TestUnpersistValues(t *testing.T) {
	if got, err := ParseUnpersist([]string{"./storage//db/"}, []string{"uploads"}); err != nil || !slices.Equal(got, []string{"storage/db"}) {
		t.Errorf("got %q, %v", got, err)
	}
	for _, value := range []string{"", "uploads/"} {
		if _, err := ParseUnpersist([]string{value}, []string{"uploads"}); err == nil {
			t.Errorf("%q is accepted", value)
		}
	}
}

func TestAnOverlappingPathRequiresItsData(t *testing.T) {
	for _, c := range []struct{ old, file, requested, movedFile string }{
		{"storage/db", "app.sqlite", "storage", "storage/db/app.sqlite"},
		{"my files/a/db", "app.sqlite", "my files", "my files/a/db/app.sqlite"},
		{"storage", "db/app.sqlite", "storage/db", "storage+db/app.sqlite"},
	} {
		m := newSiteWithData(t, c.old, c.file)
		replacing := unpersisting(persisting(c.requested), c.old)
		m.rejects(persisting(c.requested), "would not see that data")
		m.rejects(replacing, "would not see that data")
		_, err := NewPlan(t.Context(), &m.Machine, replacing)
		_, move, _ := strings.Cut(err.Error(), "this moves it: ")
		if out, err := exec.Command("sh", "-c", strings.ReplaceAll(move, "/srv/", m.root+"/srv/")).CombinedOutput(); err != nil {
			skipWithoutGNU(t)
			t.Fatalf("%s: %v\n%s", move, err, out)
		}
		m.wantFile(testData+c.movedFile, "rows")
		m.setup(replacing, "")
		m.setup(persisting(c.requested), "")
		m.wantPersist(c.requested)
	}
}

func skipWithoutGNU(t *testing.T) {
	if exec.Command("mv", "--version").Run() != nil {
		t.Skip("the command is for Linux")
	}
}

func TestOverlapsWithOtherData(t *testing.T) {
	m := newSiteWithData(t, "storage", "db/app.sqlite")
	m.rejects(persisting("storage/logs"), "to replace that path, repeat the command with --unpersist storage")
	m.setup(persisting("storage-old"), "")
	m.wantPersist("storage", "storage-old")

	m.setup(persisting(), "")
	m.rejects(persisting("storage/db"), "would not see that data")
	m.setup(persisting("storage/logs"), "")
}

func TestAnAbsolutePathWithDataRequiresTheEngine(t *testing.T) {
	m := newMachine(t)
	r := persisting("/data")
	r.Engine = "docker"
	m.setup(r, "")
	m.put(testData+"+data/app.sqlite", "rows")
	r = persisting("data")
	r.Engine = none
	m.rejects(r, "add --unpersist /data")
	m.setup(unpersisting(r, "/data"), "")
	m.wantPersist("data")
}

func TestRepeatableFlagsReportWhatTheyDrop(t *testing.T) {
	m := newMachine(t)
	r := site("example.com", "www.example.com")
	r.TrustedProxies = []string{"10.0.0.1", "10.0.0.2"}
	r.SetsWorkers, r.Workers = true, []Worker{{"mail", []string{"send"}}, {"queue", []string{"work"}}}
	m.setup(r, "").wantNotices(t)
	m.setup(site(), "").wantNotices(t)
	r.Domains, r.TrustedProxies, r.Workers = r.Domains[:1], r.TrustedProxies[:1], r.Workers[:1]
	m.setup(r, "").wantNotices(t,
		"--domain replaces the whole list, so this removes www.example.com",
		"--worker replaces the whole list, so this removes queue",
		"--trusted-proxy replaces the whole list, so this removes 10.0.0.2")
}
