package reports

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/host/audit"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxChained is how many evaluations an audit entry lists individually.
const maxChained = 100

// An Evaluation is the result of a flag, without the unit that it was for.
type Evaluation struct {
	Flag, Variant string
	Reason        donav1.Reason
	Version       uint64
}

// An Exposure is an evaluation in one second.
type Exposure struct {
	Evaluation
	Second int64
}

func evaluationOf(e *donav1.Exposure) Evaluation {
	return Evaluation{e.Flag, e.Variant, e.Reason, e.ConfigVersion}
}

// Compare orders evaluations by their fields.
func (e Evaluation) Compare(other Evaluation) int {
	return cmp.Or(cmp.Compare(e.Flag, other.Flag), cmp.Compare(e.Variant, other.Variant),
		cmp.Compare(e.Reason, other.Reason), cmp.Compare(e.Version, other.Version))
}

// MostFrequent returns the n evaluations with the largest counts, sorted, and the others.
func MostFrequent(counts map[Evaluation]uint64, n int) (top, others []Evaluation) {
	top = slices.SortedFunc(maps.Keys(counts), func(a, b Evaluation) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), a.Compare(b))
	})
	if len(top) > n {
		top, others = top[:n], top[n:]
	}
	slices.SortFunc(top, Evaluation.Compare)
	return top, others
}

// exposureDetail formats counts as parallel lists, and adds up those beyond maxChained.
func exposureDetail(sums map[Evaluation]uint64) map[string]string {
	rows, others := MostFrequent(sums, maxChained)
	var flags, variants, reasons, versions, counts []string
	for _, s := range rows {
		flags, variants = append(flags, s.Flag), append(variants, s.Variant)
		reasons = append(reasons, reasonWords[s.Reason])
		versions = append(versions, strconv.FormatUint(s.Version, 10))
		counts = append(counts, strconv.FormatUint(sums[s], 10))
	}
	d := map[string]string{
		"flag": audit.Value(flags), "variant": audit.Value(variants), "reason": audit.Value(reasons),
		"config_version": audit.Value(versions), "count": audit.Value(counts),
	}
	if len(others) > 0 {
		var sum uint64
		for _, s := range others {
			sum += sums[s]
		}
		d["others"], d["others_count"] = strconv.Itoa(len(others)), strconv.FormatUint(sum, 10)
	}
	return d
}

// reasonWords has each reason as the audit log spells it.
var reasonWords = func() map[donav1.Reason]string {
	words := map[donav1.Reason]string{}
	for value, name := range donav1.Reason_name {
		words[donav1.Reason(value)] = strings.ToLower(strings.TrimPrefix(name, "REASON_"))
	}
	return words
}()
