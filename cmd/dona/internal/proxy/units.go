package proxy

import (
	"net/http"
	"sync"

	"github.com/dodona-project/dodona/internal/process/otelenv"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Units remembers the unit of each request that an application is serving, so that the calls that it
// makes for that request get the same one. It recognizes them by X-Request-Id or the trace ID. Those
// come from outside, so an ID that requests with different units share identifies none.
//
// The zero value is empty. It is safe for concurrent use, and a nil *Units remembers nothing.
type Units struct {
	startsTraces bool    // a request with a unit gets a traceparent
	sampledShare float64 // of those traces

	mu       sync.Mutex
	inFlight map[string]unitEntry
}

// NewUnits returns the Units of an application whose OTEL_* variables getenv reads.
func NewUnits(getenv func(name string) string) *Units {
	share, known := (&otelenv.Env{Get: getenv}).SampledShare()
	return &Units{startsTraces: known, sampledShare: share}
}

type unitEntry struct {
	unit     string // empty once the requests have disagreed
	requests int
}

// requestIDs are a request's X-Request-Id and trace ID. Each may be empty.
type requestIDs [2]string

func idsOf(header http.Header) (ids requestIDs) {
	if values := header[requestIDHeader]; len(values) > 0 {
		ids[0] = values[0]
	}
	// The span's ID, which follows, changes at every hop.
	const start, end = len("00-"), len("00-") + 32
	if values := header["Traceparent"]; len(values) > 0 && len(values[0]) > end {
		ids[1] = values[0][start:end]
	}
	return ids
}

// begin remembers a request until end is called with the result. It may add to the header.
func (u *Units) begin(header http.Header, unit string) requestIDs {
	if u == nil {
		return requestIDs{}
	}
	if unit != "" && u.startsTraces {
		ensureTrace(header, u.sampledShare)
	}
	ids := idsOf(header)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.inFlight == nil {
		u.inFlight = map[string]unitEntry{}
	}
	for _, id := range ids {
		if id == "" {
			continue
		}
		earlier := u.inFlight[id]
		entry := unitEntry{requests: earlier.requests + 1}
		if earlier.requests == 0 || earlier.unit == unit {
			entry.unit = unit
		}
		u.inFlight[id] = entry
	}
	return ids
}

func (u *Units) end(ids requestIDs) {
	if ids == (requestIDs{}) {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range ids {
		if entry := u.inFlight[id]; entry.requests > 1 {
			entry.requests--
			u.inFlight[id] = entry
		} else {
			delete(u.inFlight, id)
		}
	}
}

// request describes a call of the application. A unit that the application has set takes precedence.
func (u *Units) request(r *http.Request) dona.Request {
	if unit := protocol.DecodeUnit(r.Header[protocol.UnitHeader]); unit != "" || u == nil {
		return dona.Request{Unit: unit}
	}
	ids := idsOf(r.Header)
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range ids {
		if unit := u.inFlight[id].unit; unit != "" {
			return dona.Request{Unit: unit}
		}
	}
	return dona.Request{}
}
