// Package storetest is the conformance suite for stores. Each backend's tests call [Run] on
// the real backend. The suite has table tests of the contract, a randomized comparison with an
// in-memory model, and linearizability checks. Crash tests also use [History].
package storetest

import (
	"testing"

	"github.com/dodona-project/dodona/host/store"
)

// A Factory returns a store without anything in it. It arranges with t.Cleanup
// for the end of it; a test may also close it.
type Factory func(t testing.TB) store.Store

// Run tests the stores that open makes.
func Run(t *testing.T, open Factory) {
	t.Run("contract", func(t *testing.T) { runContract(t, open) })
	t.Run("model", func(t *testing.T) { runModel(t, open) })
	t.Run("history", func(t *testing.T) { runHistory(t, open) })
}
