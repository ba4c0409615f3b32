package store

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
