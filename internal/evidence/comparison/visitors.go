package comparison

import (
	"cmp"
	"encoding/binary"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The tests count a person again in every draw, and only a sample of a busy route's clients.
// Reasons and reports use a visitor table instead, which has each person once for each variant
// that served them. A row consists of:
//
//	4 bytes  the visitor's hash, big-endian
//	1 byte   1 for the canary
//	2 bytes  a bit for each symptom, big-endian
const (
	visitorRowLen = keyLen + 2
	// A visitor table has as many rows as the client table, and at least minVisitorRows.
	minVisitorRows = 256
)

// trackVisitor must be called before the call is added to t's counts. The table is exact or
// absent: it is discarded when it overflows, or when calls were counted without it.
func trackVisitor(t *statev1.TrafficState, maxRows int, call Call) {
	if !hasAllVisitors(t) || call.Unidentified || len(t.Visitors) >= max(maxRows, minVisitorRows)*visitorRowLen {
		t.Visitors = nil
		return
	}
	t.VisitorRequests++
	var key [keyLen]byte
	// A caller may report only the client. A request without a unit counts as a visitor.
	binary.BigEndian.PutUint32(key[:], cmp.Or(call.Sample.GetVisitor(), call.Client, uint32(t.VisitorRequests)))
	if call.Canary {
		key[hashLen] = 1
	}
	bits := addRow(&t.Visitors, visitorRowLen, key[:])
	if call.Symptom != classify.None {
		binary.BigEndian.PutUint16(bits, binary.BigEndian.Uint16(bits)|1<<call.Symptom)
	}
}

func hasAllVisitors(t *statev1.TrafficState) bool { return t.VisitorRequests == requestsOf(t.Counts) }

// countVisitors adds the visitors in a table to the totals of t.
func countVisitors(t *donav1.ComparedTraffic, table []byte) {
	for ; len(table) >= visitorRowLen; table = table[visitorRowLen:] {
		cohort, bits := side(t, table[hashLen] == 1), binary.BigEndian.Uint16(table[keyLen:])
		cohort.Visitors++
		for s := range classify.None {
			if bits&(1<<s) != 0 {
				findOrAdd(cohort, s).Visitors++
			}
		}
	}
}

// Visitors returns how many visitors of a variant had a symptom, and how many it had in all. The
// latter is 0 if only requests should be shown. A service without a table of its visitors has
// the sample of clients instead.
func Visitors(t *donav1.ComparedTraffic, canary bool, symptom string) (affected, of uint64) {
	cohort := side(t, canary)
	count := findNamed(cohort, symptom)
	switch {
	case t.GetCanary().GetVisitors()+t.GetStable().GetVisitors() > 0:
		return count.GetVisitors(), cohort.GetVisitors()
	case t.GetRoute() == "" && hasUnits(t):
		return atLevel(count.GetClients(), 0), cohort.GetClients()
	}
	return 0, 0
}

func hasUnits(p pair) bool {
	return p.GetCanary().GetStickyClients()+p.GetStable().GetStickyClients() > 0
}
