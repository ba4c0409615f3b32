package judge

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxEntries = 256
	entryLen   = 19

	// A log admits only the first outcomes of each second, whatever they are. So it spans about a
	// minute on the busiest site, and one client cannot fill it.
	newPerSecond    = 3
	oldPerSecond    = 2
	clientPerSecond = 2
	maxAdmitted     = 48 // several seconds, because callers report at different times

	// followUps is a class of admissions, beside those that an entry's flags give.
	followUps          = math.MaxUint8
	followUpsPerSecond = 1

	// closingSuccesses in a row close a log.
	closingSuccesses = 60
	// outageSeconds is how long a full log remembers that the old version failed too.
	outageSeconds = 10 * 60
)

// An entry is an outcome in a log. Successes of clients that have not failed share an entry.
type entry struct {
	second  uint32 // when the request began, in Unix time
	person  uint32 // 0 in a shared entry
	network uint32 // a hash of the client's address; 0 = unknown
	page    uint32 // the key of its scope; 0 in a shared entry of the new version
	count   uint8
	symptom classify.Symptom
	flags   uint8
	retry   bool // not stored; see markRetries
}

// The flags of an entry.
const (
	onOld        = 1 << iota
	fromTest     // a further attempt after a failure: on the old version, or a repetition on the new one
	returning    // the client used the site before the release
	onlyUser     // and no other client did
	newcomer     // the client is known to be new
	withoutUnit  // each request of such a caller is a client of its own
	inconclusive // a healthy version can fail like this where the old one works
	cannotTest   // the caller runs no tests

	// copied marks the copy of a read on the old version. The byte has no free bit, and a caller that
	// runs no tests reports no copies.
	copied = onOld | fromTest | cannotTest
)

func (e entry) is(flag uint8) bool { return e.flags&flag != 0 }

// onNew reports whether the entry is a client's own request to the new version.
func (e entry) onNew() bool { return !e.is(onOld | fromTest) }

func (e entry) isRepetition() bool { return e.flags&(onOld|fromTest) == fromTest }
func (e entry) isCopy() bool       { return e.flags&copied == copied }

// failed reports whether the entry has any symptom on the new version.
func (e entry) failed() bool { return e.onNew() && e.symptom != classify.None }

func (e entry) failedWith(s classify.Symptom) bool { return e.onNew() && e.symptom == s }

// A use is a client's requests for one page.
type use struct{ client, page uint32 }

// use makes one client of all callers without a unit, because any of their requests may be a retry.
func (e entry) use() use {
	if e.is(withoutUnit) {
		return use{math.MaxUint32, e.page}
	}
	return use{e.person, e.page}
}

// worked reports whether the entry is evidence against a symptom. Another error is no evidence.
func (e entry) worked(s classify.Symptom) bool { return e.symptom >= classify.Slow && e.symptom != s }

// A log has the outcomes of one scope on both versions, from its first symptom on the new one. They
// are in the order in which the requests began, so a late report does not look like a later failure.
type log struct {
	*statev1.OutcomeLog
	decoded []entry // nil until it is required
}

func (l *log) scope() scope { return scope{l.Route, l.Query, l.Anonymous, l.ShapeId} }

func (l *log) entries() []entry {
	if l.decoded != nil {
		return l.decoded
	}
	word := binary.BigEndian.Uint32
	l.decoded = make([]entry, 0, len(l.Entries)/entryLen+1)
	for b := l.Entries; len(b) >= entryLen; b = b[entryLen:] {
		symptom := min(classify.Symptom(b[17]), classify.None)
		l.decoded = append(l.decoded, entry{word(b), word(b[4:]), word(b[8:]), word(b[12:]), b[16], symptom, b[18], false})
	}
	return l.decoded
}

func (l *log) encode() *statev1.OutcomeLog {
	if l.decoded == nil {
		return l.OutcomeLog
	}
	l.Entries = make([]byte, 0, len(l.decoded)*entryLen)
	for _, e := range l.decoded {
		for _, word := range [...]uint32{e.second, e.person, e.network, e.page} {
			l.Entries = binary.BigEndian.AppendUint32(l.Entries, word)
		}
		l.Entries = append(l.Entries, e.count, byte(e.symptom), e.flags)
	}
	return l.OutcomeLog
}

// admits applies the limits of the Unix second in which an outcome ended. The new version, the old
// one and tests are limited separately. Beyond that, the log of a busy route follows the clients that have
// failed, to show whether their retries work and whether they keep failing.
func (l *log) admits(e entry, second int64) bool {
	limit := newPerSecond
	if e.is(onOld) {
		limit = oldPerSecond
	}
	if l.admitsAs(e.flags&(onOld|fromTest), limit, e, second) {
		return true
	}
	_, clientFailed := precedingFailures(l.entries(), e)
	switch {
	case !clientFailed, !e.onNew(), e.is(withoutUnit):
		return false
	case e.failed():
		return e.is(returning) && l.admitsAs(followUps, followUpsPerSecond, e, second)
	default: // at most once for each failure
		return true
	}
}

func (l *log) admitsAs(class uint8, free int, e entry, second int64) bool {
	kind := uint64(uint16(second))<<8 | uint64(class)
	key := kind<<32 | uint64(e.person)
	freeForClient := clientPerSecond
	for _, other := range l.Admitted {
		if other>>32 == kind {
			free--
		}
		if other == key {
			freeForClient--
		}
	}
	if min(free, freeForClient) <= 0 {
		return false
	}
	l.Admitted = append(l.Admitted[max(0, len(l.Admitted)+1-maxAdmitted):], key)
	return true
}

func (l *log) add(e entry) {
	entries := l.entries()
	at := len(entries)
	for at > 0 && entries[at-1].second > e.second {
		at--
	}
	pageFailed, clientFailed := precedingFailures(entries[:at], e)
	switch {
	case e.symptom != classify.None, clientFailed, e.is(fromTest):
	case !e.is(onOld):
		e = entry{second: e.second, count: 1, symptom: classify.None}
	case pageFailed:
		e = entry{second: e.second, count: 1, symptom: classify.None, page: e.page, flags: onOld}
	default:
		return
	}
	if e.person == 0 && share(entries[:at], e) {
		return
	}
	l.decoded = slices.Insert(entries, at, e)
	if len(l.decoded) > maxEntries {
		l.evict(e.person)
	}
}

// precedingFailures reports whether an entry's page has failed on the new version, and whether its
// client's latest request for it there has.
func precedingFailures(earlier []entry, e entry) (pageFailed, clientFailed bool) {
	for _, other := range earlier {
		if other.page != e.page || !other.onNew() {
			continue
		}
		pageFailed = pageFailed || other.failed()
		if other.use() == e.use() {
			clientFailed = other.failed()
		}
	}
	return pageFailed, clientFailed
}

// share merges a success with a matching entry since the latest failure, if there is one. The result
// has the later time and position.
func share(earlier []entry, e entry) bool {
	for i := len(earlier) - 1; i >= 0 && !earlier[i].failed(); i-- {
		other := &earlier[i]
		matches := other.person == 0 && other.page == e.page && other.flags == e.flags
		if matches && other.count < math.MaxUint8 {
			e.count += other.count
			copy(earlier[i:], earlier[i+1:])
			earlier[len(earlier)-1] = e
			return true
		}
	}
	return false
}

// evict drops the oldest entry, or that of a client that has most of the log.
func (l *log) evict(person uint32) {
	oldest, own := 0, 0
	for i, e := range slices.Backward(l.decoded) {
		if e.person == person {
			oldest = i
			own++
		}
	}
	if person == 0 || own <= maxEntries*3/4 {
		oldest = 0
	}
	for outage := l.sharedOutage(); slices.Contains(outage, oldest); {
		oldest++
	}
	l.decoded = slices.Delete(l.decoded, oldest, oldest+1)
}

// sharedOutage returns the indexes of the old version's latest two server errors in a row during a test,
// unless they are older than outageSeconds. They make a proof stricter, so a busy log must not drop them.
// Otherwise every minute of a partial outage would be a new chance for the old version to be lucky.
func (l *log) sharedOutage() (failures []int) {
	newest := l.decoded[len(l.decoded)-1].second
	for i, e := range slices.Backward(l.decoded) {
		switch {
		case newest-e.second > outageSeconds:
			return nil
		case !e.is(onOld), !e.is(fromTest):
		case e.symptom != classify.Failure:
			failures = nil
		case len(failures) > 0:
			return append(failures, i)
		default:
			failures = []int{i}
		}
	}
	return nil
}

// settled reports whether the log can be closed.
func (l *log) settled() bool {
	successes := 0
	for _, e := range slices.Backward(l.entries()) {
		if e.failed() {
			return successes >= closingSuccesses && len(l.unresolved()) == 0
		}
		if e.onNew() {
			successes += int(e.count)
		}
	}
	return true
}

// repeats reports whether an entry's client has failed alike before, and at most one other has.
func (l *log) repeats(e entry) (repeated bool) {
	var second uint32
	for _, other := range l.entries() {
		switch {
		case !other.failedWith(e.symptom):
		case other.person == e.person:
			repeated = true
		case second == 0:
			second = other.person
		case other.person != second:
			return false
		}
	}
	return repeated
}

// noteFailure keeps the details of the latest outcome with each symptom, the newest last.
func (l *log) noteFailure(o Outcome) {
	latest := &statev1.LatestFailure{Symptom: o.Symptom.String()}
	if at := slices.IndexFunc(l.Latest, func(f *statev1.LatestFailure) bool { return f.Symptom == latest.Symptom }); at >= 0 {
		latest = l.Latest[at]
		l.Latest = slices.Delete(l.Latest, at, at+1)
	}
	latest.Code, latest.Redirect, latest.ReceivedUnix = o.Code, o.Sample.GetRedirect(), o.Received.Unix()
	latest.Credentials = latest.Credentials || o.refusesCredentials()
	l.Latest = append(l.Latest, latest)
}

// noteUser stores the route's name once enough clients have used it, because a path that few know
// may be private.
func (l *log) noteUser(o Outcome, person uint32, required int) {
	if l.Route == 0 || len(l.Users) >= required {
		return
	}
	if !slices.Contains(l.Users, person) {
		l.Users = append(l.Users, person)
	}
	route := o.Sample.GetRoute()
	method := classify.Method(route)
	l.Public = l.Public || len(l.Users) >= required || o.Sample.GetSharedRoute()
	l.Name = classify.PrivateRoute(method, l.Route)
	if l.Public || route == method+" /" {
		l.Name = route
	}
	if len(l.Users) >= required && l.Query != 0 { // a client chooses this name freely
		l.Operation = classify.OperationName(o.Sample.GetOperation())
	}
}

// name is empty for the whole service.
func (l *log) name() string { return classify.Page(l.Name, l.Query) }
