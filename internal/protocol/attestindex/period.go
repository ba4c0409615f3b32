package attestindex

import (
	"math"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// Span returns the period in milliseconds.
func (a Asked) Span() residency.Span {
	if a.ToUnix == 0 {
		return residency.Span{FromMS: a.FromUnix * 1000, ToMS: math.MaxInt64}
	}
	return residency.Span{FromMS: a.FromUnix * 1000, ToMS: a.ToUnix*1000 + 999}
}
