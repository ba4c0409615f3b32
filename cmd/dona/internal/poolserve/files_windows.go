package poolserve

import "math"

func maxChecks() int { return math.MaxInt }
