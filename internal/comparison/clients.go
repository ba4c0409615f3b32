package comparison

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A client table has one row for each client and period, sorted by key. It is a byte string,
// so that a report updates it without decoding thousands of messages. A row consists of:
//
//	4 bytes  the client's hash, big-endian
//	1 byte   twice the index of the period, plus 1 for the canary
//	1 byte   requests
//	8 bytes  requests by symptom
const (
	hashLen = 4
	keyLen  = hashLen + 1
	rowLen  = keyLen + 1 + int(None)
)

// trackClient adds a request to the client's row. A table with more than maxRows stops
// tracking the client with the highest hash, and admits only lower ones from then on. That is
// a random sample in which no client is counted twice.
func trackClient(t *statev1.TrafficState, maxRows int, period int, call Call) {
	if t.Cutoff != 0 && call.Client >= t.Cutoff {
		return
	}
	var fresh [rowLen]byte
	binary.BigEndian.PutUint32(fresh[:], call.Client)
	if fresh[hashLen] = byte(2 * period); call.Canary {
		fresh[hashLen]++
	}
	at, found := search(t.Clients, fresh[:keyLen])
	if !found {
		t.Clients = slices.Insert(t.Clients, at, fresh[:]...)
	}
	counters := t.Clients[at+keyLen : at+rowLen]
	if counters[0] == math.MaxUint8 {
		for i := range counters {
			counters[i] /= 2
		}
	}
	if counters[0]++; call.Symptom != None {
		counters[1+call.Symptom]++
	}
	if len(t.Clients) > maxRows*rowLen {
		highest := t.Clients[len(t.Clients)-rowLen:][:hashLen]
		from, _ := search(t.Clients, highest)
		countClients(t.Counts, t.Clients[from:])
		t.Clients, t.Cutoff = t.Clients[:from], binary.BigEndian.Uint32(highest)
	}
}

// search returns the offset of the first row that starts with prefix, or where it would be.
func search(table, prefix []byte) (offset int, found bool) {
	i, found := sort.Find(len(table)/rowLen, func(i int) int { return bytes.Compare(prefix, table[i*rowLen:][:len(prefix)]) })
	return i * rowLen, found
}

// countClients adds the clients in a table to the periods and the totals of t.
func countClients(t *donav1.ComparedTraffic, table []byte) {
	for len(table) >= rowLen {
		var earlier reached
		var totals [2]history // on stable and on the canary
		for hash := table[:hashLen]; len(table) >= rowLen && bytes.HasPrefix(table, hash); table = table[rowLen:] {
			period, variant := t.Periods[table[hashLen]/2], table[hashLen]%2
			h := history{requests: int(table[keyLen])}
			totals[variant].requests += h.requests
			for s, n := range table[keyLen+1 : rowLen] {
				h.symptoms[s] = int(n)
				totals[variant].symptoms[s] += int(n)
			}
			cohort := side(period, variant == 1)
			cohort.StickyClients++
			if addClients(cohort, 1, h, &earlier); period.Cold {
				earlier[Slow] = 0 // latency is evaluated from scratch after the cold start
			}
		}
		for variant, h := range totals {
			if cohort := side(t, variant == 1); h.requests > 0 {
				cohort.StickyClients++
				addClients(cohort, 1, h, &reached{})
			}
		}
	}
}

func tracksClient(t *statev1.TrafficState, client uint32) bool {
	_, found := search(t.Clients, binary.BigEndian.AppendUint32(make([]byte, 0, hashLen), client))
	return found
}
