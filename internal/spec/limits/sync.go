package limits

// Limits of one SyncEndpoints call.
const (
	SyncChanges      = 200
	SyncProblems     = 20
	SyncProblemBytes = 512
)

// SyncTextBytes limits the image, revision and replica that a controller reports.
const SyncTextBytes = 512
