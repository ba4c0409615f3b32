package host_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEmptiedStoreIsLogged(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	for i, emptied := range []bool{false, false, true} {
		if emptied {
			check(t, os.Remove(filepath.Join(dir, "store.db")))
		}
		r := start(t, map[string]string{"data-dir": dir, "store": "embedded"})
		check(t, r.stop())
		if warned := strings.Contains(r.log.String(), "the store is missing from a data directory"); warned != emptied {
			t.Errorf("start %d: warned is %t", i+1, warned)
		}
	}
}
