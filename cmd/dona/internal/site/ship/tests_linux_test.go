package ship

import "testing"

func TestATestCommandStaysWithItsContent(t *testing.T) {
	const command = "A=\"$B\" pytest '{url}' \\\n {report}"
	s := newSite(t)
	promote := func(content, requested, want string) string {
		t.Helper()
		ctx, source := t.Context(), t.TempDir()
		s.put(source+"/page", content)
		draft, err := s.NewDraft(ctx)
		check(t, err)
		defer draft.Discard(ctx)
		check(t, draft.Copy(ctx, source))
		check(t, draft.Configure(ctx, s.history.Stable, nil))
		applied, err := draft.SetTest(requested, s.history.Stable)
		check(t, err)
		name, _, err := draft.ChooseName(ctx, "", s.history)
		check(t, err)
		check(t, draft.Install(ctx, name))
		stored, err := s.TestCommand(name)
		check(t, err)
		if applied != want || stored != want {
			t.Errorf("%s: %q applies and %q is stored, want %q", content, applied, stored, want)
		}
		s.history.Stable = name
		return name
	}
	first := promote("one", command, command)
	if promote("one", command, command) != first || promote("one", "", command) != first {
		t.Error("the same content became another version")
	}
	if promote("one", "other", "other") == first {
		t.Error("another command did not make another version")
	}
	promote("two", "", "")
}
