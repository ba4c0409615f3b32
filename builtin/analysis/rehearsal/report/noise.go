package report

import (
	"hash/maphash"
	"slices"
)

var seed = maphash.MakeSeed()

func hash(text string) uint64 { return maphash.String(seed, text) }

// A fingerprint identifies an edit without keeping its text.
type fingerprint struct {
	op            Op
	kind          string // of a detail
	first, second uint64 // the hashes of a line and its shown part, or of a detail's two values
}

func (e edit) fingerprint() fingerprint {
	if e.op != Other {
		return fingerprint{op: e.op, first: hash(e.line), second: hash(e.text)}
	}
	d := e.detail
	if d.Kind == NoIndexAdded || d.Kind == NoIndexRemoved {
		return fingerprint{op: Other, kind: d.Kind}
	}
	return fingerprint{Other, d.Kind, hash(valueOf(d.Text, d.Old)), hash(valueOf(d.Text, d.New))}
}

// noise remembers what differs between two responses of one version, by hash.
type noise struct {
	volatile map[uint64]bool // lines, titles and links that come and go, such as a clock
	shuffled map[uint64]bool // lines that change places
}

func newNoise() noise { return noise{map[uint64]bool{}, map[uint64]bool{}} }

// noiseBetween compares two loads of one page.
func noiseBetween(first, second Pair) noise {
	n := newNoise()
	n.addLines(first.Stable, second.Stable)
	n.addLines(first.Canary, second.Canary)
	n.addVolatile(first.StableMeta.values(), second.StableMeta.values())
	n.addVolatile(first.CanaryMeta.values(), second.CanaryMeta.values())
	return n
}

func (n noise) addVolatile(first, second []string) {
	if slices.Equal(first, second) {
		return
	}
	inFirst, inSecond := countEach(first), countEach(second)
	for _, text := range slices.Concat(first, second) {
		if inFirst[text] == 0 || inSecond[text] == 0 {
			n.volatile[hash(text)] = true
		}
	}
}

func (n noise) addLines(first, second []string) {
	if slices.Equal(first, second) {
		return
	}
	n.addVolatile(first, second)
	isVolatile := func(line string) bool { return n.volatile[hash(line)] }
	d := differ{slices.DeleteFunc(slices.Clone(first), isVolatile), slices.DeleteFunc(slices.Clone(second), isVolatile)}
	h := d.trim(d.whole())
	for _, line := range slices.Concat(d.before[h.oldFrom:h.oldTo], d.after[h.newFrom:h.newTo]) {
		n.shuffled[hash(line)] = true
	}
}

// merge adds the noise of one page, up to a limit.
func (n noise) merge(page noise) {
	add := func(into, from map[uint64]bool) {
		for sum := range from {
			if len(into) < maxTrackedLines {
				into[sum] = true
			}
		}
	}
	add(n.volatile, page.volatile)
	add(n.shuffled, page.shuffled)
}

// explains reports whether an edit would also occur without a new version.
func (n noise) explains(f fingerprint, isElsewhere bool) bool {
	hasMoved := isElsewhere && n.shuffled[f.first]
	return hasMoved || n.volatile[f.first] || n.volatile[f.second]
}
