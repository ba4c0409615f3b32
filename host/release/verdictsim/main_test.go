package verdictsim

import (
	"runtime/debug"
	"testing"
)

// The simulations keep little memory, and would spend much of their time collecting garbage.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(1 << 30)
	m.Run()
}
