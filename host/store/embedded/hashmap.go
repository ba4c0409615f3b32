package embedded

import (
	"hash/maphash"
	"slices"
)

// hashMap is an unordered map with the copy-on-write behaviour of [tree]. It is a hash
// trie: a lookup among a million keys visits seven nodes and compares one key.
//
// A B-tree needs half again as much CPU for bulk reads and writes in a large store, because it compares
// keys and copies larger nodes. tidwall/btree also hides its nodes, which diff needs.
type hashMap[V any] struct{ root *hashNode[V] }

const (
	branchBits = 3
	branchMask = 1<<branchBits - 1
	maxBucket  = 16 // entries; a larger bucket is split
)

var hashSeed = maphash.MakeSeed()

// hashNode is a branch if it has children, and otherwise a bucket.
type hashNode[V any] struct {
	owner    edit
	children *[1 << branchBits]*hashNode[V]
	entries  []hashEntry[V]
}

type hashEntry[V any] struct {
	hash  uint64
	key   string
	value V
}

func (m *hashMap[V]) get(key string) (value V, ok bool) {
	if found := m.root.lookup(0, maphash.String(hashSeed, key), key); found != nil {
		return *found, true
	}
	return value, false
}

func (m *hashMap[V]) put(e edit, key string, value V) {
	m.root = m.root.insert(e, 0, hashEntry[V]{maphash.String(hashSeed, key), key, value})
}

func (m *hashMap[V]) delete(e edit, key string) {
	if _, ok := m.get(key); ok {
		m.root = m.root.remove(e, 0, maphash.String(hashSeed, key), key)
	}
}

// all yields the entries in no particular order.
func (m *hashMap[V]) all(yield func(string, V) bool) {
	m.root.walk(func(entry *hashEntry[V]) bool { return yield(entry.key, entry.value) })
}

// diff calls visit for every key whose value is different in next, with nil for a missing
// value. It skips the nodes that both versions share, so its cost follows the changes.
func (m *hashMap[V]) diff(next hashMap[V], equal func(a, b *V) bool, visit func(key string, old, now *V)) {
	m.root.diff(next.root, 0, equal, visit)
}

func (n *hashNode[V]) diff(next *hashNode[V], shift uint, equal func(a, b *V) bool, visit func(key string, old, now *V)) {
	if n == next {
		return
	}
	if n != nil && next != nil && n.children != nil && next.children != nil {
		for i, child := range n.children {
			child.diff(next.children[i], shift+branchBits, equal, visit)
		}
		return
	}
	next.walk(func(now *hashEntry[V]) bool {
		if old := n.lookup(shift, now.hash, now.key); old == nil || !equal(old, &now.value) {
			visit(now.key, old, &now.value)
		}
		return true
	})
	n.walk(func(old *hashEntry[V]) bool {
		if next.lookup(shift, old.hash, old.key) == nil {
			visit(old.key, &old.value, nil)
		}
		return true
	})
}

// lookup returns a key's value, or nil. shift is the number of hash bits that select n.
func (n *hashNode[V]) lookup(shift uint, hash uint64, key string) *V {
	for rest := hash >> shift; n != nil && n.children != nil; rest >>= branchBits {
		n = n.children[rest&branchMask]
	}
	if i := n.find(hash, key); i >= 0 {
		return &n.entries[i].value
	}
	return nil
}

func (n *hashNode[V]) find(hash uint64, key string) int {
	if n != nil {
		for i := range n.entries {
			if n.entries[i].hash == hash && n.entries[i].key == key {
				return i
			}
		}
	}
	return -1
}

func (n *hashNode[V]) own(e edit) *hashNode[V] {
	switch {
	case n == nil:
		return &hashNode[V]{owner: e}
	case n.owner == e:
		return n
	case n.children != nil:
		return &hashNode[V]{owner: e, children: new(*n.children)}
	}
	return &hashNode[V]{owner: e, entries: slices.Clone(n.entries)}
}

// with returns the bucket with one more entry. Unlike append, it leaves no spare capacity:
// most buckets are copied before they grow again.
func (n *hashNode[V]) with(e edit, entry hashEntry[V]) *hashNode[V] {
	var entries []hashEntry[V]
	if n != nil {
		entries = n.entries
	}
	if n == nil || n.owner != e {
		n = &hashNode[V]{owner: e}
	}
	n.entries = slices.Concat(entries, []hashEntry[V]{entry})
	return n
}

// insert and remove return the node that replaces n.
func (n *hashNode[V]) insert(e edit, shift uint, entry hashEntry[V]) *hashNode[V] {
	if n != nil && n.children != nil {
		n = n.own(e)
		child := &n.children[entry.hash>>shift&branchMask]
		*child = (*child).insert(e, shift+branchBits, entry)
		return n
	}
	if i := n.find(entry.hash, entry.key); i >= 0 {
		n = n.own(e)
		n.entries[i].value = entry.value
		return n
	}
	if n = n.with(e, entry); len(n.entries) > maxBucket && shift < 64 {
		entries := n.entries
		n.entries, n.children = nil, new([1 << branchBits]*hashNode[V])
		for _, moved := range entries {
			n.insert(e, shift, moved)
		}
	}
	return n
}

func (n *hashNode[V]) remove(e edit, shift uint, hash uint64, key string) *hashNode[V] {
	n = n.own(e)
	if n.children == nil {
		i := n.find(hash, key)
		if n.entries = slices.Delete(n.entries, i, i+1); len(n.entries) == 0 {
			return nil
		}
		return n
	}
	child := &n.children[hash>>shift&branchMask]
	*child = (*child).remove(e, shift+branchBits, hash, key)
	if *n.children == [1 << branchBits]*hashNode[V]{} {
		return nil
	}
	return n
}

func (n *hashNode[V]) walk(yield func(*hashEntry[V]) bool) bool {
	if n == nil {
		return true
	}
	if n.children != nil {
		return !slices.ContainsFunc(n.children[:], func(child *hashNode[V]) bool { return !child.walk(yield) })
	}
	for i := range n.entries {
		if !yield(&n.entries[i]) {
			return false
		}
	}
	return true
}
