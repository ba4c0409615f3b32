package ship

import (
	"context"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
)

// A Ticket is a command's position among the commands since the machine booted. A command can wait
// long for its upload or the lock, so the order in which commands start versions may differ.
type Ticket int

// TakeTicket returns a ticket that is later than all others.
func (s *Site) TakeTicket(ctx context.Context) (Ticket, error) {
	lock, err := s.lock(ctx, draftsLock)
	if err != nil {
		return 0, err
	}
	defer lock.Close()
	last, _, err := s.readTicket("tickets")
	if err != nil {
		return 0, err
	}
	return last + 1, s.writeTicket("tickets", last+1, "")
}

// Claim records the version that a command wants to serve, unless a later command has done so. It
// requires the Lock.
func (s *Site) Claim(t Ticket, name string) error {
	if latest, _, err := s.readTicket("claim"); err != nil || latest > t {
		return err
	}
	return s.writeTicket("claim", t, name)
}

// LaterClaim returns the version that a later command wants to serve, or "".
func (s *Site) LaterClaim(t Ticket) (string, error) {
	latest, name, err := s.readTicket("claim")
	if latest <= t {
		return "", err
	}
	return name, err
}

func (s *Site) readTicket(file string) (t Ticket, name string, err error) {
	text, err := readOptional(filepath.Join(s.runtimeDir(), file))
	number, name, _ := strings.Cut(text, " ")
	n, _ := strconv.Atoi(number) // 0 before the first command
	return Ticket(n), name, err
}

func (s *Site) writeTicket(file string, t Ticket, name string) error {
	return writePrivate(filepath.Join(s.runtimeDir(), file), fmt.Appendf(nil, "%d %s", t, name))
}

func (s *Site) stableFile() string { return filepath.Join(s.stateDir(), "stable") }

// RememberStable saves the name of the stable version for LastStable.
func (s *Site) RememberStable(name string) error {
	if saved, err := readOptional(s.stableFile()); err != nil || saved == name {
		return err
	}
	return writePrivate(s.stableFile(), []byte(name))
}

// LastStable returns the version that was last known to be stable, for use while the host is
// unavailable. It returns "" if that version has stopped for good, as after a rollback.
func (s *Site) LastStable(ctx context.Context) (string, error) {
	name, err := readOptional(s.stableFile())
	if name == "" {
		return "", err
	}
	if used, err := s.InUse(ctx, name); !used {
		return "", err
	}
	return name, nil
}
