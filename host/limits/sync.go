package limits

// Limits of one SyncEndpoints call.
const (
	SyncChanges      = 200
	SyncProblems     = 20
	SyncProblemBytes = 512
)
