package protocol

// Limits of EvaluateReply.differences.
const (
	MaxDifferences     = 1000 // of one breach, and accepted for one variant
	MaxDifferenceBytes = 256  // of a name, as its check spells it
)
