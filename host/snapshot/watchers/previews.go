package watchers

import "github.com/dodona-project/dodona/host/store"

// SetSupportsPreviews records whether a client that has joined follows preview tokens.
func (r *Roster) SetSupportsPreviews(service, client string, supported bool) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.services[service][hash(client)]; c != nil && c.previews != supported {
		c.previews = supported
		if c.version != 0 {
			r.changed[service] = true
		}
	}
}

// WithoutPreviews counts the callers on all hosts that would ignore a preview token. A missing
// caller counts for [MaxWait].
func (r *Roster) WithoutPreviews(tx store.ReadTx, service string) (int, error) {
	return r.awaited(tx, service, func(g group) bool { return g.SupportsPreviews })
}
