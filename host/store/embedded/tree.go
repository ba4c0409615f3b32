package embedded

import (
	"sync/atomic"

	"github.com/tidwall/btree"
)

// edit identifies one batch of changes. Nodes that belong to the edit are changed in
// place and all others are copied first, so a batch copies each node once. It is a
// number because the garbage collector would follow a pointer from every node.
type edit uint64

var lastEdit atomic.Uint64

func newEdit() edit { return edit(lastEdit.Add(1)) }

// treeDegree is small because changing one entry copies a node on each level.
const treeDegree = 12

// tree is an ordered copy-on-write map: a copy of the struct is a snapshot that later
// edits do not change. Reads are concurrent, but edits must be serialized, even those
// of different copies.
type tree[K, V any] struct {
	less  func(a, b item[K, V]) bool
	items *btree.BTreeG[item[K, V]] // nil if empty
	owner edit
}

type item[K, V any] struct {
	value V // first, so that an empty struct takes no space
	key   K
}

func newTree[K, V any](compare func(a, b K) int) tree[K, V] {
	return tree[K, V]{less: func(a, b item[K, V]) bool { return compare(a.key, b.key) < 0 }}
}

func (t *tree[K, V]) empty() bool { return t.items == nil }

func (t *tree[K, V]) clear() { t.items = nil }

func (t *tree[K, V]) get(key K) (value V, ok bool) {
	if t.empty() {
		return value, false
	}
	found, ok := t.items.Get(item[K, V]{key: key})
	return found.value, ok
}

func (t *tree[K, V]) len() int {
	if t.empty() {
		return 0
	}
	return t.items.Len()
}

func (t *tree[K, V]) last() (key K, ok bool) {
	if t.empty() {
		return key, false
	}
	found, ok := t.items.Max()
	return found.key, ok
}

func (t *tree[K, V]) put(e edit, key K, value V) {
	t.own(e)
	t.items.Set(item[K, V]{value, key})
}

func (t *tree[K, V]) delete(e edit, key K) {
	t.own(e)
	if t.items.Delete(item[K, V]{key: key}); t.items.Len() == 0 {
		t.clear()
	}
}

func (t *tree[K, V]) own(e edit) {
	if t.empty() {
		t.items = btree.NewBTreeGOptions(t.less, btree.Options{Degree: treeDegree, NoLocks: true})
	} else if t.owner != e {
		t.items = t.items.Copy()
	}
	t.owner = e
}

// ascend calls visit for all keys from key on, in order, until it returns false.
func (t *tree[K, V]) ascend(key K, visit func(K, V) bool) {
	if !t.empty() {
		t.items.Ascend(item[K, V]{key: key}, func(it item[K, V]) bool { return visit(it.key, it.value) })
	}
}
