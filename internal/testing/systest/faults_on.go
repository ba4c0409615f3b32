//go:build faults

package systest

// Faults reports whether tests and programs are built with the faults tag.
const Faults = true
