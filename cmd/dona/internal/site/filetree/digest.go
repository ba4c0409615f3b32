package filetree

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/bits"
	"sync"
)

// batches lets the writer continue while the hasher waits for a core.
const batches = 4

// A hasher computes the digest of a tree on another core. The digest is the sum of the hashes of all
// entries, because their order differs between archives, and sorting them would take memory.
type hasher struct {
	filling     batch
	full, spare chan batch

	// digest ends the hasher, and must be called.
	digest func() string
}

// A batch has the bytes of several entries, of which the last can continue in the next batch.
type batch struct {
	data []byte
	ends []int
}

func newHasher() *hasher {
	h := &hasher{full: make(chan batch, batches), spare: make(chan batch, batches)}
	for range batches - 1 {
		h.spare <- batch{}
	}
	result := make(chan string)
	go func() { result <- h.sum() }()
	h.digest = sync.OnceValue(func() string {
		h.full <- h.filling
		close(h.full)
		return <-result
	})
	return h
}

// begin starts an entry. A file's content follows with Write.
func (h *hasher) begin(e entry) {
	h.filling.ends = append(h.filling.ends, len(h.filling.data))
	h.add([]byte(string(e.kind) + e.name + "\x00" + e.target))
}

func (h *hasher) Write(p []byte) (int, error) {
	h.add(p)
	return len(p), nil
}

func (h *hasher) add(p []byte) {
	h.filling.data = append(h.filling.data, p...)
	if len(h.filling.data) >= bufferSize {
		h.full <- h.filling
		h.filling = <-h.spare
	}
}

func (h *hasher) sum() string {
	var total [sha256.Size / 8]uint64
	current := sha256.New()
	endEntry := func() {
		hash, carry := current.Sum(nil), uint64(0)
		for i := range total {
			total[i], carry = bits.Add64(total[i], binary.LittleEndian.Uint64(hash[8*i:]), carry)
		}
		current.Reset()
	}
	for b := range h.full {
		start := 0
		for _, end := range b.ends {
			current.Write(b.data[start:end])
			endEntry()
			start = end
		}
		current.Write(b.data[start:])
		h.spare <- batch{b.data[:0], b.ends[:0]}
	}
	endEntry()
	return fmt.Sprintf("%016x%016x%016x%016x", total[3], total[2], total[1], total[0])
}
