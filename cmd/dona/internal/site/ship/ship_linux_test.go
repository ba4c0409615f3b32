package ship

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	serving     = "state: STATE_SERVING outcome: OUTCOME_PROMOTED"
	retired     = "state: STATE_RETIRED outcome: OUTCOME_PROMOTED"
	quarantined = "state: STATE_QUARANTINED outcome: OUTCOME_ROLLED_BACK"
)

// A testSite has real files, and tables in place of systemd and the host. make test-guides runs
// the real ones.
type testSite struct {
	*Site
	t        testing.TB
	history  History
	statuses map[string]string
	units    map[string]string // the output of systemctl show
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSite(t testing.TB) *testSite {
	s := &testSite{t: t, statuses: map[string]string{}, units: map[string]string{}}
	s.Site = &Site{
		Settings: setup.Settings{Service: "web"}, root: t.TempDir(), note: func(text string) { t.Log(text) },
		unit: template{group: os.Getgid(), readsOwnFile: true},
		run: func(_ context.Context, command ...string) (string, error) {
			return cmp.Or(s.units[command[len(command)-1]], "ActiveState=inactive"), nil
		},
		flush: func(*os.File) error { return nil }, // it would wait for the files of all other tests
	}
	s.history.Status = func(name string) (*donav1.VariantStatus, error) {
		var v donav1.VariantStatus
		return &v, prototext.Unmarshal(fmt.Appendf(nil, "variant: %q %s", name, cmp.Or(s.statuses[name], "state: STATE_UNKNOWN")), &v)
	}
	check(t, os.MkdirAll(s.versionsDir(), 0o755))
	return s
}

func (s *testSite) put(name, text string) { check(s.t, writePrivate(name, []byte(text))) }

func (s *testSite) tryInstall(content, chosen string, changes map[string]string) (string, Standing, error) {
	ctx, source := s.t.Context(), s.t.TempDir()
	s.put(source+"/page", content)
	draft, err := s.NewDraft(ctx)
	check(s.t, err)
	defer draft.Discard(ctx)
	check(s.t, draft.Copy(ctx, source))
	check(s.t, draft.Configure(ctx, s.history.Stable, changes))
	name, standing, err := draft.ChooseName(ctx, chosen, s.history)
	if err == nil && standing != Rejected {
		err = draft.Install(ctx, name)
	}
	return name, standing, err
}

func (s *testSite) install(content, chosen string, changes map[string]string) string {
	name, _, err := s.tryInstall(content, chosen, changes)
	check(s.t, err)
	return name
}

func TestShippingTheSameContentAgain(t *testing.T) {
	for status, want := range map[string]Standing{
		"":                         Unknown,
		"state: STATE_HELD":        Pending,
		"state: STATE_ROLLING_OUT": Pending,
		serving:                    Serving,
		quarantined:                Rejected,
		retired:                    Replaced,

		"state: STATE_STANDBY outcome: OUTCOME_PROMOTED": Replaced,
		"state: STATE_HELD outcome: OUTCOME_SUPERSEDED":  Replaced,
		"state: STATE_HELD outcome: OUTCOME_ROLLED_BACK": Replaced, // lifted after a later promotion
		"state: STATE_RETIRED outcome: OUTCOME_ABORTED":  Rejected,

		"state: STATE_HELD outcome: OUTCOME_ROLLED_BACK cause: CAUSE_CRASHED_AT_STARTUP": Pending,
	} {
		s := newSite(t)
		name := s.install("one", "", nil)
		s.statuses[name] = status
		if _, _, err := s.tryInstall("one", name, nil); (err != nil) != (want == Replaced) {
			t.Errorf("%s: with a chosen name, got %v", status, err)
		}
		if want == Replaced {
			name, want = name+"-2", Unknown
		}
		if got, standing, err := s.tryInstall("one", "", nil); got != name || standing != want {
			t.Errorf("%s: got %s, %d, %v; want %s, %d", status, got, standing, err, name, want)
		}
	}
}

func TestANameKeepsItsMeaning(t *testing.T) {
	s := newSite(t)
	edited := s.install("one", "", nil)
	s.put(s.Dir(edited)+"/page", "edited")
	s.install("two", "other", nil)
	s.install("one", "configured", map[string]string{"A": "1"})
	s.put(s.OwnFile(s.install("one", "reconfigured", nil)), "A=1")
	s.put(s.Dir("mine")+"/page", "one")
	s.put(s.OwnFile("prepared"), "A=1")
	s.statuses["elsewhere"] = serving
	for name, want := range map[string]string{
		edited: "has changed", "other": "other content", "configured": "other content or settings", "reconfigured": "has changed",
		"mine": "did not install", "prepared": "did not install", "elsewhere": "content is unknown",
	} {
		if _, _, err := s.tryInstall("one", name, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	if got := s.install("one", "", nil); got != edited+"-2" {
		t.Errorf("the original of %s is named %s", edited, got)
	}
	if newSite(t).install("one", "", nil) == edited {
		t.Error("the name does not depend on the machine's key")
	}
}

func TestSettingsAreInherited(t *testing.T) {
	s := newSite(t)
	s.history.Stable = "v1"
	s.put(s.OwnFile("v1"), "KEY=old-secret\nKEPT='a\nKEY=b'")
	changes := map[string]string{"KEY": "new-secret"}
	s.history.Stable = s.install("one", "", changes)
	if again := s.install("one", "", changes); again != s.history.Stable {
		t.Errorf("after its promotion, %s is named %s", s.history.Stable, again)
	}
	file := s.OwnFile(s.install("two", "", nil))
	text, err := readOptional(file)
	check(t, err)
	if !maps.Equal(values(text), map[string]string{"KEY": "new-secret", "KEPT": "a\nKEY=b"}) || strings.Contains(text, "old-secret") {
		t.Errorf("the next version has:\n%s", text)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v, %v", info, err)
	}
}

func TestInterruptedInstallation(t *testing.T) {
	s := newSite(t)
	name := s.install("one", "", map[string]string{"A": "1"})
	abandoned := s.Dir(strings.TrimSuffix(draftPattern, "*") + "1")
	check(t, os.Rename(s.Dir(name), abandoned))
	active, err := s.NewDraft(t.Context())
	check(t, err)
	defer active.Discard(t.Context())

	s.install("one", "", map[string]string{"A": "1"})
	got, err := filepath.Glob(s.Dir("*"))
	if want := []string{active.temporary.Name(), s.Dir(name)}; !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestPrune(t *testing.T) {
	s := newSite(t)
	s.put(s.Dir("mine")+"/page", "")
	for status, names := range map[string]string{
		retired:     "stable running restarting queued enabled edited old p1 p2 p3 p4 p5",
		quarantined: "old-rejected rejected",
		"":          "old-undecided undecided",
	} {
		for name := range strings.FieldsSeq(names) {
			s.statuses[s.install(name, name, map[string]string{"A": "1"})] = status
		}
	}
	s.statuses["stable"] = serving
	s.put(s.Dir("edited")+"/upload", "")
	s.units = map[string]string{
		s.Unit("running"): "ActiveState=active", s.Unit("restarting"): "ActiveState=activating",
		s.Unit("queued"): "ActiveState=inactive\nJob=7", s.Unit("enabled"): "ActiveState=failed\nUnitFileState=enabled",
	}
	prune := func(want ...string) {
		t.Helper()
		before, err := s.Versions()
		check(t, err)
		_, err = s.Prune(t.Context(), s.history)
		check(t, err)
		if gone := slices.DeleteFunc(before, func(name string) bool { return exists(s.Dir(name)) }); !slices.Equal(gone, want) {
			t.Errorf("pruned %q, want %q", gone, want)
		}
	}
	lock, err := s.Lock(t.Context())
	check(t, err)
	prune()
	check(t, lock.Close())
	s.units[s.migrationUnit()] = "ActiveState=activating"
	prune()
	delete(s.units, s.migrationUnit())
	prune("old", "old-rejected", "old-undecided")
	if exists(s.OwnFile("old")) || !exists(s.OwnFile("p1")) {
		t.Error("the settings must be deleted with their version, and only then")
	}
}
