package residency

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// The kinds of entry in the chain @totals, which has no others. Each has [TotalKeys].
const (
	// KindTotalFlows has the columns of [KindFlow].
	KindTotalFlows = "total.flows"
	// KindTotalGaps has the columns of [KindGap].
	KindTotalGaps = "total.gaps"
	// KindTotalChange has [ChangeKeys], and the detail of the [Change].
	KindTotalChange = "total.change"
)

// The keys of a total's entries, separated by spaces.
const (
	TotalKeys  = "chain first_seq last_seq last_hash written_ms part parts from_ms to_ms"
	ChangeKeys = "change_seq change_ms change_kind change_actor"
)

// rowBytesPerEntry keeps an entry within a line, even if every character needs an escape.
const rowBytesPerEntry = 8 << 10

// A Range is consecutive entries of one chain.
type Range struct {
	Chain             string
	FirstSeq, LastSeq uint64
	LastHash          string // in hex
	LastMS            int64  // when the last one was written; if it is unavailable, the latest possible time
}

// A Summary is merged rows.
type Summary struct {
	Flows   []Flow
	Gaps    []Gap
	Changes []Change
}

// Each passes the rows to rows.
func (s Summary) Each(rows Rows) {
	for _, f := range s.Flows {
		rows.Flow(f)
	}
	for _, g := range s.Gaps {
		rows.Gap(g)
	}
	for _, c := range s.Changes {
		rows.Change(c)
	}
}

// Append adds the rows of the next part of a total.
func (s *Summary) Append(next Summary) {
	s.Flows = append(s.Flows, next.Flows...)
	s.Gaps = append(s.Gaps, next.Gaps...)
	s.Changes = append(s.Changes, next.Changes...)
}

// Equal reports whether both have the same rows in the same order.
func (s Summary) Equal(other Summary) bool {
	return slices.Equal(s.Flows, other.Flows) && slices.Equal(s.Gaps, other.Gaps) && slices.EqualFunc(s.Changes, other.Changes, Change.equal)
}

func (c Change) equal(other Change) bool {
	sameEntry := c.Seq == other.Seq && c.TimeMS == other.TimeMS && c.Kind == other.Kind
	return sameEntry && c.Actor == other.Actor && maps.Equal(c.Fields, other.Fields)
}

// A Total is one entry of @totals. The parts of a total are consecutive entries with the same range
// and span.
type Total struct {
	Range
	Part, Parts uint64 // from 1
	// Span reaches from the earliest row until the last entry of the range was written.
	Span Span
	Summary
}

// TotalEntries returns the kind and detail of each entry of a total. There is none without rows.
func TotalEntries(r Range, s Summary) (kinds []string, details []map[string]string) {
	span := Span{r.LastMS, r.LastMS}
	include := func(row Span) { span = Span{min(span.FromMS, row.FromMS), max(span.ToMS, row.ToMS)} }
	for flows := range chunks(s.Flows, Flow.bytes) {
		kinds, details = append(kinds, KindTotalFlows), append(details, FlowDetail(flows))
		for _, f := range flows {
			include(f.Span)
		}
	}
	for gaps := range chunks(s.Gaps, Gap.bytes) {
		kinds, details = append(kinds, KindTotalGaps), append(details, GapDetail(gaps))
		for _, g := range gaps {
			include(g.Span)
		}
	}
	for _, c := range s.Changes {
		detail := map[string]string{"change_seq": decimal(c.Seq), "change_ms": decimal(c.TimeMS), "change_kind": c.Kind, "change_actor": c.Actor}
		maps.Copy(detail, c.Fields)
		kinds, details = append(kinds, KindTotalChange), append(details, detail)
		include(Span{c.TimeMS, c.TimeMS})
	}
	for i, detail := range details {
		detail["chain"], detail["last_hash"], detail["written_ms"] = r.Chain, r.LastHash, decimal(r.LastMS)
		detail["first_seq"], detail["last_seq"] = decimal(r.FirstSeq), decimal(r.LastSeq)
		detail["from_ms"], detail["to_ms"] = decimal(span.FromMS), decimal(span.ToMS)
		if len(details) > 1 {
			detail["part"], detail["parts"] = strconv.Itoa(i+1), strconv.Itoa(len(details))
		}
	}
	return kinds, details
}

// chunks divides rows among entries.
func chunks[T any](rows []T, bytes func(T) int) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		first, size := 0, 0
		for i, row := range rows {
			size += bytes(row)
			if size < rowBytesPerEntry && i < len(rows)-1 {
				continue
			}
			if !yield(rows[first : i+1]) {
				return
			}
			first, size = i+1, 0
		}
	}
}

// ReadTotal decodes an entry of @totals. Its strings share memory with the whole entry.
func ReadTotal(e *Entry) (t Total, err error) {
	number := func(key, otherwise string) uint64 {
		n, invalid := strconv.ParseUint(cmp.Or(e.Value(key), otherwise), 10, 63)
		if invalid != nil {
			err = fmt.Errorf("has a missing or non-numeric value in %s", key)
		}
		return n
	}
	t.Range = Range{e.Value("chain"), number("first_seq", ""), number("last_seq", ""), e.Value("last_hash"), int64(number("written_ms", ""))}
	t.Part, t.Parts = number("part", "1"), number("parts", "1")
	t.Span = Span{int64(number("from_ms", "")), int64(number("to_ms", ""))}
	var invalidRows error
	switch string(e.Kind) {
	case KindTotalFlows:
		invalidRows = EachFlow(e.Value, func(f Flow) { t.Flows = append(t.Flows, f) })
	case KindTotalGaps:
		invalidRows = EachGap(e.Value, func(g Gap) { t.Gaps = append(t.Gaps, g) })
	case KindTotalChange:
		c := Change{number("change_seq", ""), int64(number("change_ms", "")), e.Value("change_kind"), e.Value("change_actor"), e.Detail()}
		for key := range strings.FieldsSeq(TotalKeys + " " + ChangeKeys) {
			delete(c.Fields, key)
		}
		t.Changes = []Change{c}
	default:
		return t, fmt.Errorf("has the kind %.64q, which is not a total", e.Kind)
	}
	if err := cmp.Or(err, invalidRows); err != nil {
		return t, err
	}
	namesChain := t.Chain != "" && t.LastHash != ""
	hasRange := namesChain && 0 < t.FirstSeq && t.FirstSeq <= t.LastSeq
	if !hasRange || t.Part == 0 || t.Part > t.Parts {
		return t, errors.New("has an invalid range or part")
	}
	return t, nil
}
