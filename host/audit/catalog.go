package audit

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strconv"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/attest"
)

// The catalog lists a chain's segments in the store, so that any host can find and
// authenticate their files. It is an index scored by the last sequence number. A record
// of the same name is rewritten with every change, for conflicts and notifications.
const catalogPrefix = "audit-archive/"

func catalogKey(chain string) string { return catalogPrefix + chain }
func expiredKey(chain string) string { return "audit/" + chain + "/expired" }

// segment is a range of archived entries.
type segment struct {
	first, last  uint64
	prev, hash   [32]byte // of the entries first-1 and last
	minMS, maxMS int64
	evidence     int    // items in its evidence archive
	host         string // that archived it

	// uncataloged marks a range that an earlier version archived. Only its sequence
	// numbers and its hash are known.
	uncataloged bool
}

const segmentFormat = "%d %x %x %d %d %d %q"

func (s segment) member() string {
	return fmt.Sprintf(segmentFormat, s.first, s.prev, s.hash, s.minMS, s.maxMS, s.evidence, s.host)
}

func parseMember(e store.Entry) (s segment, ok bool) {
	var prev, hash []byte
	_, err := fmt.Sscanf(e.Member, segmentFormat, &s.first, &prev, &hash, &s.minMS, &s.maxMS, &s.evidence, &s.host)
	if err != nil || len(prev) != sha256.Size || len(hash) != sha256.Size || s.first > e.Score {
		return s, false
	}
	s.last, s.prev, s.hash = e.Score, [32]byte(prev), [32]byte(hash)
	return s, true
}

func (s segment) save(tx store.Tx, chain string) error {
	if err := tx.IndexPut(catalogKey(chain), s.member(), s.last); err != nil {
		return err
	}
	return tx.Put(catalogKey(chain), []byte{1})
}

// catalog is the archive of one chain at one revision.
type catalog struct {
	expired   attest.Chain // after the last deleted entry
	expiredMS int64        // the latest time that the deleted entries concern; 0 if unknown
	segments  []segment    // from there to the first stored entry, without gaps
}

func (l *Log) catalog(tx store.ReadTx, chain string) (c catalog, err error) {
	if _, err := tx.GetMany(catalogKey(chain), expiredKey(chain), segmentsKey(chain)); err != nil {
		return c, err
	}
	stored, err := l.Start(tx, chain)
	if err != nil {
		return c, err
	}
	var expired statev1.ChainSegments
	if _, err := store.Load(tx, expiredKey(chain), &expired); err != nil {
		return c, err
	}
	c.expired = *attest.NewChain(l.trustDomain, chain)
	if len(expired.LastHash) == sha256.Size {
		c.expired = *attest.ChainAfter(chain, expired.LastSeq, [32]byte(expired.LastHash))
		c.expiredMS = expired.MaxMs
	}
	next := c.expired.Seq() + 1
	fill := func(last uint64, hash [32]byte) {
		if last >= next {
			c.segments = append(c.segments, segment{first: next, last: last, hash: hash, uncataloged: true})
		}
	}
	for from := next; from <= stored.Seq(); {
		entries, err := tx.Scan(catalogKey(chain), from, stored.Seq(), 0)
		if err != nil {
			return c, err
		}
		for _, e := range entries {
			if s, ok := parseMember(e); ok && s.first >= next {
				fill(s.first-1, s.prev)
				c.segments, next = append(c.segments, s), s.last+1
			}
			from = e.Score + 1
		}
		if len(entries) < store.MaxScan {
			break
		}
	}
	fill(stored.Seq(), stored.Hash())
	return c, nil
}

// period returns the time that an entry covers. A summary covers the time from its
// first report until it was chained. A total covers the time of the entries that it sums,
// however much later it was written.
func period(line []byte) (fromMS, toMS int64, err error) {
	if _, err := attest.ParseEntry(line); err != nil {
		return 0, 0, err
	}
	return verifiedPeriod(line)
}

// verifiedPeriod is period for a line that is known to be well-formed. Parsing it again would take
// a quarter of the time of a report.
func verifiedPeriod(line []byte) (fromMS, toMS int64, err error) {
	_, rest, _ := bytes.Cut(line, []byte(`"time_ms":`))
	digits, rest, _ := bytes.Cut(rest, []byte(`,`))
	if toMS, err = strconv.ParseInt(string(digits), 10, 64); err != nil {
		return 0, 0, err
	}
	if bytes.HasPrefix(rest, []byte(`"service":"`+TotalsChain+`"`)) {
		toMS = detailTime(rest, `to_ms":"`, toMS)
	}
	return min(detailTime(rest, `from_ms":"`, toMS), toMS), toMS, nil
}

// detailTime returns the time after a key. The key lacks its opening quote, which is so frequent
// that searching for it is slow.
func detailTime(line []byte, key string, otherwise int64) int64 {
	if before, rest, found := bytes.Cut(line, []byte(key)); found && bytes.HasSuffix(before, []byte(`"`)) {
		digits, _, _ := bytes.Cut(rest, []byte(`"`))
		if ms, err := strconv.ParseInt(string(digits), 10, 64); err == nil {
			return ms
		}
	}
	return otherwise
}

// describe verifies that lines, which must not be empty, are consecutive entries.
func describe(chain string, lines [][]byte) (s segment, err error) {
	first, err := attest.ParseEntry(lines[0])
	if err != nil {
		return s, fmt.Errorf("the first entry %w", err)
	}
	end := attest.ChainAfter(chain, first.Seq-1, first.Prev)
	if _, err := end.AddAll(lines); err != nil {
		return s, err
	}
	s = segment{first: first.Seq, last: end.Seq(), prev: first.Prev, hash: end.Hash(), minMS: first.TimeMS}
	for _, line := range lines {
		from, to, err := verifiedPeriod(line)
		if err != nil {
			return s, err
		}
		s.minMS, s.maxMS = min(s.minMS, from), max(s.maxMS, to)
	}
	return s, nil
}
