package judge

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A table counts one version's responses by scope. It is a byte string with sorted rows, so that a
// report updates it without decoding it. These are the offsets in a row.
const (
	colKey     = 0 // 4 bytes, big-endian
	colRank    = 4 // likewise; the rows with the lowest rank are evicted
	colFlags   = 8
	colLatency = 9  // an estimate of the median, on a logarithmic scale; 0 = unknown
	colHalved  = 10 // how often the counters were halved
	colFailing = 11 // a hash of the client that had the latest response, if that was an error
	colCounts  = 12 // a counter for each symptom, and for normal responses

	rowLen  = colCounts + int(classify.None) + 1
	maxRows = 768
)

// The bits of colFlags.
const (
	flagRoute        = 1 << iota // the row is for a whole route
	flagHasQueries               // its pages have rows too
	flagWorkedBefore             // as a proxy remembers
)

const (
	// A row's rank is the Unix time of its last use. For a page that works for users it is higher by
	// keepTime, so that a crawler does not evict it.
	keepTime = 7 * 24 * time.Hour

	stepsPerDoubling = 4 // of colLatency
	// minTimed is how many normal responses show a page's latency.
	minTimed = 3
)

type table []byte

// A row points into its table until the next insertion. Its reading methods accept nil.
type row []byte

func (t table) len() int     { return len(t) / rowLen }
func (t table) at(i int) row { return row(t[i*rowLen : (i+1)*rowLen]) }

func (t table) search(key uint32) (int, bool) {
	return sort.Find(t.len(), func(i int) int { return cmp.Compare(key, t.at(i).key()) })
}

func (t table) find(key uint32) row {
	if i, found := t.search(key); found {
		return t.at(i)
	}
	return nil
}

// of returns a scope's row. A route that has never had a query is its own only page.
func (t table) of(s scope) row {
	route := t.find(s.wholeRoute().key())
	if s.query == 0 || s.query == classify.NoQuery && !route.has(flagHasQueries) {
		return route
	}
	return t.find(s.key())
}

// touch returns a row, which it inserts if necessary, and raises its rank.
func (t *table) touch(key, rank uint32) row {
	if t.len() >= maxRows {
		t.evictQuarter()
	}
	i, found := t.search(key)
	if !found {
		*t = slices.Insert(*t, i*rowLen, make([]byte, rowLen)...)
	}
	r := t.at(i)
	binary.BigEndian.PutUint32(r[colKey:], key)
	binary.BigEndian.PutUint32(r[colRank:], max(rank, r.rank()))
	return r
}

func (t *table) evictQuarter() {
	var rows []row
	for i := range t.len() {
		rows = append(rows, t.at(i))
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(a.rank(), b.rank()) })
	rows = rows[len(rows)/4:]
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(a.key(), b.key()) })
	*t = table(slices.Concat(rows...))
}

// update applies a change to the rows of an outcome's route and page.
func (t *table) update(o Outcome, change func(row)) {
	page, rank := o.page(), uint32(o.Received.Unix())
	if !page.anonymous && (o.Served() || o.WorkedBefore) {
		rank += uint32(keepTime.Seconds())
	}
	route := t.touch(page.wholeRoute().key(), rank)
	var withoutQuery row // what the route has counted so far, when it gets its first query
	if page.query != classify.NoQuery && !route.has(flagHasQueries) {
		withoutQuery = slices.Clone(route)
		route[colFlags] |= flagHasQueries
	}
	route[colFlags] |= flagRoute
	change(route)
	if route.has(flagHasQueries) {
		change(t.touch(page.key(), rank))
	}
	if withoutQuery.total() > 0 {
		page.query = classify.NoQuery
		copy(t.touch(page.key(), rank)[colLatency:], withoutQuery[colLatency:])
	}
}

// add counts an outcome for its page, its route and the service.
func (t *table) add(o Outcome) {
	t.update(o, func(r row) { r.add(o) })
	if !o.rejectsScanner() {
		t.touch(scope{}.key(), math.MaxUint32).add(o)
	}
}

// addUsual is add for an old version. A client's errors in a row count once, so that its retries do
// not make a symptom usual.
func (t *table) addUsual(o Outcome) {
	var failing byte
	if o.Symptom < classify.Redirect && o.person() != 0 {
		failing = byte(1 + (o.person()+uint32(o.Symptom))%math.MaxUint8)
	}
	if failing == 0 || t.of(o.page()).get(colFailing) != int(failing) {
		t.add(o)
	}
	if page := t.of(o.page()); page != nil {
		page[colFailing] = failing
	}
}

func (r row) key() uint32  { return binary.BigEndian.Uint32(r[colKey:]) }
func (r row) rank() uint32 { return binary.BigEndian.Uint32(r[colRank:]) }

func (r row) get(column int) int {
	if r == nil {
		return 0
	}
	return int(r[column])
}

func (r row) has(flag int) bool            { return r.get(colFlags)&flag != 0 }
func (r row) count(s classify.Symptom) int { return r.get(colCounts + int(s)) }

func (r row) total() (n int) {
	for s := range classify.None + 1 {
		n += r.count(s)
	}
	return n
}

// requests estimates the total without the halvings.
func (r row) requests() int { return r.total() + r.get(colHalved)*math.MaxUint8/2 }

func (r row) rate(s classify.Symptom) float64 {
	return float64(r.count(s)) / float64(max(1, r.total()))
}

// served counts the responses that have the page's content.
func (r row) served() int { return r.count(classify.None) + r.count(classify.Slow) }

// usually reports whether an outcome is how the page responds when all is well, as with a logout
// that redirects. An error is never evidence that the old version works.
func (r row) usually(o Outcome) bool {
	if o.Symptom == classify.Redirect || o.Symptom == classify.Empty {
		return r.count(o.Symptom) > r.served()
	}
	alwaysRefused := isRefusal(o.Symptom) && r.count(o.Symptom) > 0 && !r.didBetter(o.Symptom)
	return alwaysRefused && !o.Old
}

// didBetter reports whether the page has had a working response without the symptom.
func (r row) didBetter(s classify.Symptom) bool {
	if s >= classify.Redirect {
		return r.served() > 0
	}
	return r.served()+r.count(classify.Redirect)+r.count(classify.Empty) > 0 || r.has(flagWorkedBefore)
}

func (r row) add(o Outcome) {
	if r.count(o.Symptom) == math.MaxUint8 {
		for i := colCounts; i < rowLen; i++ {
			r[i] /= 2
		}
		r[colHalved] = min(r[colHalved], math.MaxUint8-1) + 1
	}
	r[colCounts+int(o.Symptom)]++
	if o.Symptom < classify.Slow { // an error page says nothing about the speed of the real one
		return
	}
	step := 1 + int(stepsPerDoubling*math.Log2(float64(max(1, o.Latency.Milliseconds()))))
	median := cmp.Or(r.get(colLatency), step)
	r[colLatency] = byte(median + cmp.Compare(step, median))
}

// median returns 0 if the latency is not known yet.
func (r row) median() time.Duration {
	if r.served() < minTimed {
		return 0
	}
	return time.Duration(math.Exp2(float64(r.get(colLatency))/stepsPerDoubling)) * time.Millisecond
}
