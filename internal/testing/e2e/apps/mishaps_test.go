//go:build linux

package apps

import (
	"net/http"
	"os"
	"slices"
	"testing"
	"time"
)

// A mishap is a series of one visitor's requests that must not change a verdict.
type mishap struct {
	who      *visitor
	steps    []client
	interval time.Duration
	due      time.Time
}

func newMishap(who *visitor, interval time.Duration, steps ...client) *mishap {
	return &mishap{who: who, steps: steps, interval: interval}
}

func (m *mishap) pending() bool { return len(m.steps) > 0 }

// advance runs the next step if it is due. A user's mishap begins once that user is on v2.
func (m *mishap) advance(t *testing.T) {
	waitsForV2 := m.due.IsZero() && m.who.version == "v1"
	if !m.pending() || waitsForV2 || time.Now().Before(m.due) {
		return
	}
	m.due = time.Now().Add(m.interval)
	if err := m.steps[0](m.who); err != nil {
		t.Errorf("unexpected response from %s: %v", m.who.version, err)
	}
	m.steps = m.steps[1:]
}

func (s *teamSite) mishapsAreOver() bool { return !slices.ContainsFunc(s.mishaps, (*mishap).pending) }

// newBot returns a new visitor that keeps no cookies.
func (s *teamSite) newBot() *visitor {
	v := s.newVisitor(s.proxy)
	v.session.Jar = nil
	return v
}

// usersMeetFixes has one user open another's note, and one save notes that are too short. The pages
// of the others request a draft that does not exist.
func (s *teamSite) usersMeetFixes() []*mishap {
	othersNote := exchange{path: s.visitors[1].ownNote(), status: http.StatusInternalServerError}.check
	draft := exchange{path: "/api/draft", accept: "application/json", referrer: "/notes", status: http.StatusNotFound}.check
	viewWithDraft := all(read("/notes", "Your notes"), draft)
	return []*mishap{
		newMishap(s.visitors[0], 2*time.Second, times(35, othersNote)...),
		newMishap(s.visitors[1], 3*time.Second, times(11, post("/notes/new", "a", http.StatusBadRequest, "Too short"))...),
		newMishap(s.visitors[2], 3*time.Second, times(19, viewWithDraft)...),
		newMishap(s.visitors[3], 3*time.Second, times(19, viewWithDraft)...),
	}
}

// strangersMeetFixes sends requests that only v1 accepts. One stranger does so with and without cookies.
func (s *teamSite) strangersMeetFixes() []*mishap {
	lastPage := exchange{path: "/?page=last", status: http.StatusInternalServerError}.check
	stranger := s.newVisitor(s.proxy)
	return []*mishap{
		newMishap(stranger, 16*time.Second, times(5, scrape("/?page=last"))...),
		newMishap(stranger, 3*time.Second, slices.Insert(times(20, lastPage), 0, notes.visit)...),
		newMishap(s.newBot(), 8*time.Second, times(7, post("/xmlrpc", "", http.StatusNotFound, ""))...),
		newMishap(s.newBot(), 6*time.Second, times(9, post("/comments", "Buy now", http.StatusBadRequest, "CAPTCHA"))...),
	}
}

// ordinaryDay has a crawler above the rate limit, a mail outage, a deleted note, and three bursts of
// requests for a path that no version has.
func (s *teamSite) ordinaryDay() []*mishap {
	mishaps := []*mishap{
		newMishap(s.newBot(), time.Second, times(65, all(times(4, scrape("/news"))...))...),
		s.mailOutage(s.visitors[0]),
		deletedNote(s.visitors[1]),
	}
	probe := post("/wp-login.php", "", http.StatusNotFound, "")
	for burst := range 3 {
		for range 5 {
			m := newMishap(s.newBot(), time.Second, probe, probe)
			m.due = time.Now().Add(time.Duration(burst) * 20 * time.Second)
			mishaps = append(mishaps, m)
		}
	}
	return mishaps
}

func (s *teamSite) visitorsMeetFixes() []*mishap {
	return slices.Concat(s.usersMeetFixes(), s.strangersMeetFixes())
}

func (s *teamSite) allMishaps() []*mishap {
	return slices.Concat(s.visitorsMeetFixes(), s.ordinaryDay())
}

// ordinaryMistakes has a deleted note, two users' wrong passwords, a mail outage and an old bug.
func (s *teamSite) ordinaryMistakes() []*mishap {
	typos := times(3, notesLogin("mistyped", http.StatusUnauthorized))
	return []*mishap{
		deletedNote(s.visitors[0]),
		newMishap(s.visitors[1], 2*time.Second, typos...),
		newMishap(s.visitors[2], 2*time.Second, typos...),
		s.mailOutage(s.visitors[3]),
		newMishap(s.visitors[0], 2*time.Second, times(3, post("/export", "Café", http.StatusInternalServerError, ""))...),
	}
}

func deletedNote(v *visitor) *mishap {
	return newMishap(v, 2*time.Second, times(5, post("/notes/99999/autosave", "Order salt", http.StatusNotFound, ""))...)
}

// mailOutage lets a user submit the contact form three times while no version can send mail.
func (s *teamSite) mailOutage(v *visitor) *mishap {
	setMode := func(mode os.FileMode) client {
		return func(*visitor) error { return os.Chmod(s.Path(s.name, "data", "mail"), mode) }
	}
	fails := post("/contact", "Hello", http.StatusInternalServerError, "")
	return newMishap(v, 2*time.Second, setMode(0), fails, fails, fails, setMode(0o700))
}
