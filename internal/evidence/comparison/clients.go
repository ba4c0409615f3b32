package comparison

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A client table has one row for each client and period, sorted by key. It is a byte string,
// so that a report updates it without decoding thousands of messages. A row consists of:
//
//	4 bytes  the client's hash, big-endian
//	1 byte   twice the index of the period, plus 1 for the canary
//	1 byte   requests
//	8 bytes  requests by symptom, without GraphQL errors
//
// Hosts of different releases update the same table, so its rows cannot grow. A second table has
// the key and the number of GraphQL errors, for the rows that have any.
const (
	hashLen       = 4
	keyLen        = hashLen + 1
	rowLen        = keyLen + 1 + len(rowSymptoms)
	graphQLRowLen = keyLen + 1
)

// rowSymptoms is the order of the counters in a row.
var rowSymptoms = [...]classify.Symptom{classify.Failure, classify.NotFound, classify.ClientError, classify.Denied, classify.RedirectLoop, classify.Redirect, classify.Empty, classify.Slow}

// trackClient adds a request to the client's row. A table with more than maxRows stops
// tracking the client with the highest hash, and admits only lower ones from then on. That is
// a random sample in which no client is counted twice.
func trackClient(t *statev1.TrafficState, maxRows int, period int, call Call) {
	if t.Cutoff != 0 && call.Client >= t.Cutoff {
		return
	}
	var key [keyLen]byte
	binary.BigEndian.PutUint32(key[:], call.Client)
	key[hashLen] = byte(2 * period)
	if call.Canary {
		key[hashLen]++
	}
	counters := addRow(&t.Clients, rowLen, key[:])
	if counters[0] == math.MaxUint8 {
		halve(counters)
		halve(findRow(t.GraphqlErrors, graphQLRowLen, key[:]))
	}
	counters[0]++
	if column := slices.Index(rowSymptoms[:], call.Symptom); column >= 0 {
		counters[1+column]++
	} else if call.Symptom == classify.GraphQLError {
		errors := addRow(&t.GraphqlErrors, graphQLRowLen, key[:])
		errors[0] = min(errors[0], counters[0]-1) + 1 // never more than the requests
	}
	if len(t.Clients) > maxRows*rowLen {
		highest := t.Clients[len(t.Clients)-rowLen:][:hashLen]
		from, _ := search(t.Clients, rowLen, highest)
		errorsFrom, _ := search(t.GraphqlErrors, graphQLRowLen, highest)
		countClients(t.Counts, t.Clients[from:], t.GraphqlErrors)
		t.Clients, t.GraphqlErrors, t.Cutoff = t.Clients[:from], t.GraphqlErrors[:errorsFrom], binary.BigEndian.Uint32(highest)
	}
}

func halve(counters []byte) {
	for i := range counters {
		counters[i] /= 2
	}
}

// search returns the offset of the first row that starts with prefix, or where it would be.
func search(table []byte, width int, prefix []byte) (offset int, found bool) {
	i, found := sort.Find(len(table)/width, func(i int) int { return bytes.Compare(prefix, table[i*width:][:len(prefix)]) })
	return i * width, found
}

// findRow returns the part of a row that follows its key, or nil.
func findRow(table []byte, width int, key []byte) []byte {
	at, found := search(table, width, key)
	if !found {
		return nil
	}
	return table[at+len(key) : at+width]
}

// addRow is findRow, but inserts a missing row.
func addRow(table *[]byte, width int, key []byte) []byte {
	at, found := search(*table, width, key)
	if !found {
		var row [rowLen]byte // the widest kind
		copy(row[:], key)
		*table = slices.Insert(*table, at, row[:width]...)
	}
	return (*table)[at+len(key) : at+width]
}

func historyOf(row, graphQLErrors []byte) history {
	h := history{requests: int(row[keyLen])}
	for column, s := range rowSymptoms {
		h.symptoms[s] = int(row[keyLen+1+column])
	}
	if errors := findRow(graphQLErrors, graphQLRowLen, row[:keyLen]); errors != nil {
		h.symptoms[classify.GraphQLError] = min(int(errors[0]), h.requests)
	}
	return h
}

// countClients adds the clients in a table to the periods and the totals of t.
func countClients(t *donav1.ComparedTraffic, table, graphQLErrors []byte) {
	for len(table) >= rowLen {
		var earlier reached
		var totals [2]history // on stable and on the canary
		for hash := table[:hashLen]; len(table) >= rowLen && bytes.HasPrefix(table, hash); table = table[rowLen:] {
			period, variant := t.Periods[table[hashLen]/2], table[hashLen]%2
			h := historyOf(table, graphQLErrors)
			totals[variant].requests += h.requests
			for s, n := range h.symptoms {
				totals[variant].symptoms[s] += n
			}
			cohort := side(period, variant == 1)
			cohort.StickyClients++
			addClients(cohort, 1, h, &earlier)
			if period.Cold {
				earlier[classify.Slow] = 0 // latency is evaluated from scratch after the cold start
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
	_, found := search(t.Clients, rowLen, binary.BigEndian.AppendUint32(make([]byte, 0, hashLen), client))
	return found
}
