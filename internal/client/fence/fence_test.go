package fence_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/internal/client/fence"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func roles(epoch uint64, primary string, waiting ...string) *donav1.TcpRoles {
	byRegion := map[string]*donav1.AssignedPrimary{"": {Id: primary, Region: "eu"}}
	return &donav1.TcpRoles{Primaries: &donav1.PrimaryAssignment{Epoch: epoch, ByRegion: byRegion}, Waiting: waiting}
}

func newFence(first *donav1.TcpRoles) *fence.Fence {
	f := fence.New("db", slog.New(slog.DiscardHandler), func() {})
	f.Identify("db-1", "eu")
	f.Use(first)
	f.Saved()
	return f
}

// enter returns how long a session of a caller was held, and why it was refused.
func enter(f *fence.Fence, caller string) (time.Duration, error) {
	start := time.Now()
	_, leave, err := f.Enter(context.Background(), caller)
	if err == nil {
		leave()
	}
	return time.Since(start), err
}

func TestWhoEnters(t *testing.T) {
	elsewhere := roles(1, "db-1")
	elsewhere.Primaries.ByRegion[""].Region = "us"
	for name, c := range map[string]struct {
		roles   *donav1.TcpRoles
		caller  string
		refused bool
	}{
		"primary":                    {roles(1, "db-1"), "web", false},
		"replica":                    {roles(1, "db-2"), "web", true},
		"its ID in another region":   {elsewhere, "web", true},
		"no primary yet":             {&donav1.TcpRoles{}, "web", true},
		"member":                     {roles(1, "db-2"), "db", false},
		"probe":                      {roles(1, "db-2"), "@probe", false},
		"balanced":                   {&donav1.TcpRoles{Balanced: true}, "web", false},
		"host that sends no primary": {nil, "web", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, err := enter(newFence(c.roles), c.caller)
				if (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), "db-1 is not the primary of db") {
					t.Errorf("got %v, want refused = %t", err, c.refused)
				}
			})
		})
	}
}

func TestConfirmsOnlyAfterItsSessionsEndedAndItSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFence(roles(1, "db-1"))
		session, leave, err := f.Enter(t.Context(), "web")
		if err != nil {
			t.Fatal(err)
		}
		member, _, err := f.Enter(t.Context(), "db")
		if err != nil {
			t.Fatal(err)
		}
		used := false
		go func() {
			f.Use(roles(2, "db-2"))
			used = true
		}()
		synctest.Wait()
		if session.Err() == nil || member.Err() != nil || used {
			t.Fatalf("caller's session: %v, member's: %v, Use returned: %t", session.Err(), member.Err(), used)
		}
		leave()
		synctest.Wait()
		if epoch := f.Applied().GetEpoch(); !used || epoch != 0 {
			t.Fatalf("before the save: Use returned: %t, epoch %d", used, epoch)
		}
		f.Saved()
		if epoch := f.Applied().GetEpoch(); epoch != 2 {
			t.Errorf("confirms epoch %d, want 2", epoch)
		}
	})
}

func TestNewPrimaryWaitsForTheFormer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFence(roles(2, "db-1", "db-1"))
		if epoch := f.Applied().GetEpoch(); epoch != 0 {
			t.Errorf("confirms epoch %d while it waits", epoch)
		}
		if held, err := enter(f, "web"); held != 3*time.Second || err != nil {
			t.Errorf("without a confirmation: held for %s, %v", held, err)
		}
		if epoch := f.Applied().GetEpoch(); epoch != 2 {
			t.Errorf("confirms epoch %d after the deadline", epoch)
		}

		// The caller learns of the switch first.
		f = newFence(roles(1, "db-2"))
		time.AfterFunc(500*time.Millisecond, func() { f.Use(roles(2, "db-1", "db-1")) })
		time.AfterFunc(2*time.Second, func() { f.Use(roles(2, "db-1")) })
		if held, err := enter(f, "web"); held != 2*time.Second || err != nil {
			t.Errorf("with a confirmation: held for %s, %v", held, err)
		}
	})
}

func TestNeverGoesBack(t *testing.T) {
	current := roles(5, "db-2")
	f := newFence(current)
	for _, restored := range []*donav1.TcpRoles{roles(4, "db-1"), {}, {Balanced: true}} {
		if got := f.Latest(restored); got != current {
			t.Errorf("took %v", got)
		}
	}
	if later := roles(6, "db-1"); f.Latest(later) != later {
		t.Error("ignored a later switch")
	}
}
