package client

import (
	"slices"
	"sync"
	"sync/atomic"
)

// An Extension is state that another package keeps for as long as a service exists.
type Extension interface {
	// SettingsChanged is called when the extension is added, and whenever [Service.Settings] or
	// [Service.CookieKey] has changed, before picks use that snapshot. It must not block or call Extend.
	SettingsChanged()
}

// extensions holds at most one Extension of each type.
type extensions struct {
	mu   sync.Mutex // held to add to the list, and to notify it
	list atomic.Pointer[[]Extension]
}

// Extend returns the service's extension of type T, and creates it at the first call.
func Extend[T Extension](s *Service, create func() T) T {
	x := &s.extensions
	if e, found := findExtension[T](x); found {
		return e
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	e, found := findExtension[T](x)
	if !found {
		e = create()
		e.SettingsChanged()
		x.list.Store(new(append(slices.Clip(x.all()), e)))
	}
	return e
}

func findExtension[T Extension](x *extensions) (e T, found bool) {
	for _, candidate := range x.all() {
		if e, found = candidate.(T); found {
			break
		}
	}
	return e, found
}

func (x *extensions) all() []Extension {
	if list := x.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (x *extensions) notify() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, e := range x.all() {
		e.SettingsChanged()
	}
}
