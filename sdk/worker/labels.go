package worker

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// maxFormerLabels limits the distinct sets of labels that a worker remembers from earlier snapshots.
const maxFormerLabels = 4096

// Label is a key and value that a proxy list gives to a proxy, such as country and de.
// Keys and values match if [FoldLabel] makes them equal.
type Label struct{ Key, Value string }

// FoldLabel returns a label's key or value in lowercase, with dashes for spaces and underscores.
func FoldLabel(text string) string {
	return strings.Map(func(c rune) rune {
		if c == ' ' || c == '_' {
			return '-'
		}
		return unicode.ToLower(c)
	}, text)
}

// selector is a set of labels in canonical form.
type selector struct {
	labels []Label // folded and sorted
	id     string  // equal for equal sets; empty for no labels
}

func newSelector(labels []Label) selector {
	s := selector{labels: make([]Label, len(labels))}
	for i, l := range labels {
		s.labels[i] = Label{FoldLabel(l.Key), FoldLabel(l.Value)}
	}
	slices.SortFunc(s.labels, func(a, b Label) int { return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.Value, b.Value)) })
	id := make([]byte, 0, 64)
	for _, l := range s.labels {
		for _, text := range [...]string{l.Key, l.Value} {
			id = append(strconv.AppendInt(id, int64(len(text)), 10), ':')
			id = append(id, text...)
		}
	}
	s.id = string(id)
	return s
}

// selectable reports whether requests can ask for a key. Dodona's own labels are settings.
func selectable(key string) bool { return !strings.HasPrefix(key, "dodona.") }

// labelSet holds the labels that a proxy has, or had in an earlier snapshot.
type labelSet struct {
	upstream string
	labels   map[string]string
	proxy    *Proxy // nil if it is not in the View
	id       string // of a former set: equal for the same upstream and labels
}

// labelIndex finds a View's proxies by label. It is built when a request first needs it.
type labelIndex struct {
	// former lists the labels of proxies that have left, oldest first. It distinguishes a
	// country that has lost its proxies from one that never had any.
	former []labelSet

	keysOnce sync.Once
	keys     []string

	once      sync.Once
	sets      []labelSet
	byLabel   map[Label][]int // ascending positions in sets
	upstreams map[string]bool // of all sets
}

// formerLabels returns what the View's successor, whose content is next, must remember.
func (v *View) formerLabels(next *content) []labelSet {
	left := map[string]labelSet{}
	for id, m := range v.content.proxies {
		now := next.proxies[id]
		if now == m || now != nil && maps.Equal(now.GetLabels(), m.GetLabels()) {
			continue
		}
		set := formerSet(m)
		left[set.id] = set
	}
	if len(left) == 0 {
		return v.labels.former
	}
	former := slices.DeleteFunc(slices.Clone(v.labels.former), func(s labelSet) bool { return left[s.id].id != "" })
	former = slices.AppendSeq(former, maps.Values(left))
	return former[max(len(former)-maxFormerLabels, 0):]
}

func formerSet(m *controlplanev1.Proxy) labelSet {
	var labels []Label
	for key, value := range m.GetLabels() {
		labels = append(labels, Label{key, value})
	}
	return labelSet{upstream: m.GetUpstream(), labels: m.GetLabels(), id: m.GetUpstream() + "/" + newSelector(labels).id}
}

// LabelKeys returns the folded keys of the labels that the worker's proxies have or had,
// longest first. The caller must not modify them.
func (v *View) LabelKeys() []string {
	x := &v.labels
	x.keysOnce.Do(func() {
		seen := map[string]bool{}
		add := func(labels map[string]string) {
			for key := range labels {
				if !seen[key] && selectable(key) {
					seen[key] = true
					x.keys = append(x.keys, FoldLabel(key))
				}
			}
		}
		for _, m := range v.content.proxies {
			add(m.GetLabels())
		}
		for _, set := range x.former {
			add(set.labels)
		}
		slices.SortFunc(x.keys, func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) })
	})
	return x.keys
}

// indexed returns the View's index, and builds it on the first call.
func (v *View) indexed() *labelIndex {
	x := &v.labels
	x.once.Do(func() {
		x.sets = append(make([]labelSet, 0, len(x.former)+len(v.content.proxies)), x.former...)
		for id, m := range v.content.proxies {
			x.sets = append(x.sets, labelSet{upstream: m.GetUpstream(), labels: m.GetLabels(), proxy: v.proxies[id]})
		}
		x.byLabel, x.upstreams = map[Label][]int{}, map[string]bool{}
		for i, set := range x.sets {
			x.upstreams[set.upstream] = true
			for key, value := range set.labels {
				if selectable(key) {
					l := Label{FoldLabel(key), FoldLabel(value)}
					x.byLabel[l] = append(x.byLabel[l], i)
				}
			}
		}
	})
	return x
}

// find returns the sets that have all of a selector's labels.
func (x *labelIndex) find(s selector) (found []*labelSet) {
	lists := make([][]int, len(s.labels))
	for i, l := range s.labels {
		lists[i] = x.byLabel[l]
	}
	shortest := slices.MinFunc(lists, func(a, b []int) int { return len(a) - len(b) })
	for _, i := range slices.Compact(slices.Clone(shortest)) { // two keys of a proxy may fold to one
		lacks := func(list []int) bool {
			_, has := slices.BinarySearch(list, i)
			return !has
		}
		if !slices.ContainsFunc(lists, lacks) {
			found = append(found, &x.sets[i])
		}
	}
	return found
}
