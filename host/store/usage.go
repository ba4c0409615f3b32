package store

import "fmt"

// Space classifies how much room a store has left.
type Space int

const (
	// SpaceOK means that all updates are accepted.
	SpaceOK Space = iota
	// SpaceLow means that Hard updates of Bulk priority are rejected.
	SpaceLow
	// SpaceFull means that only the reserve is left: Hard updates must be Critical.
	SpaceFull
)

// Usage is a recent measurement of a store's size.
type Usage struct {
	Used     int64 // bytes: live pages of the embedded store, or Redis memory
	Capacity int64 // bytes that Used can grow to; 0 if unlimited or unknown
	Space    Space
}

// Admit returns an error that wraps ErrFull if an update must be rejected at this
// usage. remedy tells the operator how to add space.
func (u Usage) Admit(d Durability, p Priority, remedy string) error {
	switch {
	case mayUseReserve(d == Hard, p):
	case u.Space == SpaceFull:
		return fmt.Errorf("%w: the reserve is kept for rollbacks, kill switches, rules and leases; %s", ErrFull, remedy)
	case u.Space == SpaceLow && p == Bulk:
		return fmt.Errorf("%w for reports; %s", ErrFull, remedy)
	}
	return nil
}

func mayUseReserve(hard bool, p Priority) bool { return !hard || p == Critical }

// A Bounded backend can run out of space.
type Bounded interface {
	Backend

	// CheckSpace returns an error that wraps ErrFull if there is no room for updates
	// of this kind. The engine calls it once per batch and kind.
	CheckSpace(d Durability, p Priority) error
}

// spaceChecks caches a batch's CheckSpace results by durability and priority.
type spaceChecks [2][3]struct {
	done bool
	err  error
}

func (s *spaceChecks) admit(b Bounded, c *call) error {
	if b == nil {
		return nil
	}
	d := Soft
	if c.hard {
		d = Hard
	}
	check := &s[d-Soft][c.priority-Bulk]
	if !check.done {
		check.done, check.err = true, b.CheckSpace(d, c.priority)
	}
	return check.err
}
