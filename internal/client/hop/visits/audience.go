package visits

import (
	"slices"
	"sync"
)

// maxAudiences is how many variants are remembered. The least recently used one is forgotten.
const maxAudiences = 8

// Audiences remembers which clients each variant has served. It is safe for concurrent use, and its
// zero value is empty.
type Audiences struct {
	mu  sync.Mutex
	all []*audience // least recently used first
}

type audience struct {
	variant  string
	complete bool
	clients  History
	// The first two of each kind. A reader sends no cookies or credentials.
	users, readers []uint32
}

func (a *Audiences) find(variant string) *audience {
	for _, one := range a.all {
		if one.variant == variant {
			return one
		}
	}
	return nil
}

// Add records a client. complete means that no rollout is replacing the variant yet, and that its
// clients are recorded until one does.
func (a *Audiences) Add(variant string, client uint32, reader, complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	one := a.find(variant)
	if one == nil {
		one = &audience{variant: variant}
	}
	a.all = slices.DeleteFunc(a.all, func(other *audience) bool { return other == one })
	a.all = append(a.all[max(0, len(a.all)+1-maxAudiences):], one)
	one.complete = one.complete || complete
	one.clients.Add(Use{Client: client}, true)
	first := &one.users
	if reader {
		first = &one.readers
	}
	if len(*first) < 2 && !slices.Contains(*first, client) {
		*first = append(*first, client)
	}
}

// Complete reports whether a variant's clients from before the current release are known.
func (a *Audiences) Complete(variant string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	one := a.find(variant)
	return one != nil && one.complete
}

// Has reports whether a variant has served a client, and whether it has served others. Readers, such
// as monitors and crawlers, do not count as others for a user.
func (a *Audiences) Has(variant string, client uint32, reader bool) (served, others bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	one := a.find(variant)
	if one == nil {
		return false, false
	}
	isOther := func(other uint32) bool { return other != client }
	isUser := !reader && slices.Contains(one.users, client)
	others = slices.ContainsFunc(one.users, isOther) || !isUser && slices.ContainsFunc(one.readers, isOther)
	return one.clients.Works(Use{Client: client}), others
}
