package pool_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFirstChecksWaitForABulkImport(t *testing.T) {
	for name, tc := range map[string]struct {
		again bool // the list is imported again at each step
		want  time.Duration
	}{
		"one list":       {want: 500 * time.Millisecond},
		"endless series": {again: true, want: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _ := onEmbedded(t, admissionDocument("", plainRouting), 0)
				c.list(2001)
				began := time.Now()
				for len(c.claim(0, "one", 1)) == 0 && time.Since(began) < time.Minute {
					<-time.After(time.Second / 4)
					if tc.again {
						c.list(2001)
					}
					c.look()
					c.clock.advance(2 * time.Second)

				}
				if waited := time.Since(began); waited != tc.want {
					t.Errorf("the first check began after %s, want %s", waited, tc.want)
				}
			})
		})
	}
}
