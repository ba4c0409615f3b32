package mtls

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"
)

const (
	// deniedMemory outlasts several heartbeats, which carry the callers to a host.
	deniedMemory = time.Minute
	maxDenied    = 32 // callers in one heartbeat
)

// notSharedError rejects a caller that the sharing rule does not list.
type notSharedError struct{ service, caller string }

func (e *notSharedError) Error() string {
	return fmt.Sprintf("%s is not shared with %s; an admin can grant access with dona share add %[1]s --consumer %[2]s", e.service, e.caller)
}

// deniedCallers has the latest rejection of each service. The zero value is empty, and safe for
// concurrent use.
type deniedCallers struct {
	mu     sync.Mutex
	latest map[string]time.Time
}

// note ignores a rejection that has another cause than the sharing rule.
func (d *deniedCallers) note(err error) {
	denial, isDenial := errors.AsType[*notSharedError](err)
	if !isDenial {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.latest == nil {
		d.latest = map[string]time.Time{}
	}
	if _, known := d.latest[denial.caller]; known || len(d.latest) < maxDenied {
		d.latest[denial.caller] = time.Now()
	}
}

// DeniedCallers returns the services that the sharing rule has recently denied, each with the
// milliseconds since.
func (g *Gate) DeniedCallers() map[string]uint32 {
	d := &g.denied
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.latest, func(_ string, at time.Time) bool { return time.Since(at) > deniedMemory })
	ages := make(map[string]uint32, len(d.latest))
	for caller, at := range d.latest {
		ages[caller] = uint32(time.Since(at).Milliseconds())
	}
	return ages
}
