package admission

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/protocol/versionskew"
)

// Purpose decides what happens to a call from a client with an unsupported version.
type Purpose int

const (
	Change  Purpose = iota // rejected, because the client and the host may disagree about its meaning
	Read                   // served, so that an operator can diagnose and back up
	Traffic                // served with an alarm, because a rejected client would miss rollbacks or lose its endpoints
)

const (
	// unsupportedFor is how long the alarm outlasts a client's last call. It spans reconnections.
	unsupportedFor  = time.Minute
	maxUnsupported  = 1000
	maxVersionBytes = 64
	maxAddresses    = 3 // in one alarm
)

// A program is the clients with one identity and version.
type program struct{ actor, version string }

type instance struct {
	program
	address string
}

type activity struct {
	calls int // in progress
	ended time.Time
}

// versionCheck applies the window of supported versions, and remembers the clients outside it
// that are served.
type versionCheck struct {
	host string

	mu          sync.Mutex
	unsupported map[instance]*activity
}

// admit returns a function to call when the call ends. A client need not state a version.
func (v *versionCheck) admit(c Client, purpose Purpose) (done func(), err error) {
	supported := c.version == "" || versionskew.OfClient(c.version, v.host) == versionskew.Supported
	if supported || purpose == Read {
		return func() {}, nil
	}
	version := strings.TrimPrefix(c.version[:min(len(c.version), maxVersionBytes)], "v")
	if purpose == Traffic {
		return v.track(instance{program{c.Actor, version}, c.address}), nil
	}
	return nil, rpcstatus.Error(codes.FailedPrecondition, protocol.UnsupportedVersion,
		"nothing was changed: this client "+v.explain(version))
}

func (v *versionCheck) explain(version string) string {
	problem := "more than one minor version older than the host's %s; upgrade the client"
	if versionskew.OfClient(version, v.host) == versionskew.TooNew {
		problem = "newer than the host's %s; upgrade and restart the hosts first, or use a client of their version"
	}
	return fmt.Sprintf("has version %+q, which is "+problem, version, v.host)
}

func (v *versionCheck) track(client instance) (done func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	a := v.unsupported[client]
	if a == nil {
		v.forgetEnded()
		a = new(activity)
		if len(v.unsupported) < maxUnsupported {
			v.unsupported[client] = a
		}
	}
	a.calls++
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		a.calls--
		a.ended = time.Now()
	}
}

// forgetEnded requires v.mu.
func (v *versionCheck) forgetEnded() {
	maps.DeleteFunc(v.unsupported, func(_ instance, a *activity) bool {
		return a.calls == 0 && time.Since(a.ended) >= unsupportedFor
	})
}

// alarms has one alarm for each identity and version.
func (v *versionCheck) alarms() (alarms []alarm.Alarm) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.forgetEnded()
	addresses := map[program][]string{}
	for client := range v.unsupported {
		addresses[client.program] = append(addresses[client.program], cmp.Or(client.address, "a local address"))
	}
	for p, list := range addresses {
		slices.Sort(list)
		where := strings.Join(list[:min(len(list), maxAddresses)], ", ")
		if more := len(list) - maxAddresses; more > 0 {
			where += fmt.Sprintf(" and %d more", more)
		}
		alarms = append(alarms, alarm.Alarm{
			ID:   p.actor + " " + p.version,
			Text: fmt.Sprintf("client %s at %s is still served, but %s", p.actor, where, v.explain(p.version)),
		})
	}
	alarm.Sort(alarms)
	return alarms
}
