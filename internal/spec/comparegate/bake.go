package comparegate

import (
	"fmt"
	"time"
)

// MaxBake is the highest value of the bake setting.
const MaxBake = 30 * 24 * time.Hour

// CheckBake validates the bake setting.
func CheckBake(d time.Duration) error {
	if d < 0 || d > MaxBake || d%time.Second != 0 {
		return fmt.Errorf("must be whole seconds between 0 and %.0fh", MaxBake.Hours())
	}
	return nil
}
