package boundaries

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// Merge returns the edit that changes only what a request sets. It ignores the request's options.
func Merge(req *donav1.SetRegionRequest) Edit { return merge(req) }
