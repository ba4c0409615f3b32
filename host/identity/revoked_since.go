package identity

import "time"

// RevokedSince reports whether a SPIFFE ID is revoked, or was revoked at or after a time
// of the store's clock and has been reinstated.
func (r *Revocations) RevokedSince(spiffeID string, since time.Time) bool {
	entry := r.lookup(spiffeID)
	return inForce(entry) || entry != nil && entry.GetRevokedMs() >= since.UnixMilli()
}
