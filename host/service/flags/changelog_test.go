package flags

import (
	"fmt"
	"maps"
	"testing"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

func TestTrim(t *testing.T) {
	type span struct{ first, last uint64 }
	type flags struct {
		prefix               string
		count, changes, size int
	}
	for name, c := range map[string]struct {
		written []flags // oldest first
		want    map[string]span
	}{
		"changes of a flag":    {[]flags{{"a", 1, 3, 10}, {"b", 1, 130, 10}}, map[string]span{"a0": {1, 3}, "b0": {31, 130}}},
		"bytes of a flag":      {[]flags{{"a", 1, 9, 3 << 20}}, map[string]span{"a0": {5, 9}}},
		"changes of a service": {[]flags{{"a", 51, 99, 10}}, map[string]span{"a0": {50, 99}, "a1": {1, 99}}},
		"bytes of a service":   {[]flags{{"small", 1, 3, 10}, {"large", 5, 4, 4 << 20}}, map[string]span{"small0": {1, 3}, "large0": {3, 4}, "large1": {3, 4}, "large2": {2, 4}, "large4": {1, 4}}},
	} {
		t.Run(name, func(t *testing.T) {
			s := embedded.OpenMemory(embedded.Options{})
			defer func() { _ = s.Close() }()
			got := map[string]span{}
			err := s.Update(t.Context(), store.Hard, func(tx store.Tx) error {
				at := uint64(0)
				for _, f := range c.written {
					for i := range f.count * f.changes {
						at++
						if err := tx.IndexPut(HistoryIndex("web"), fmt.Sprintf("%s%d/%010d/%d", f.prefix, i/f.changes, i%f.changes+1, f.size), at); err != nil {
							return err
						}
					}
				}
				h, err := openChangeLog(tx, "web")
				if err != nil {
					return err
				}
				if err := h.trim(tx); err != nil {
					return err
				}
				h, err = openChangeLog(tx, "web")
				for _, e := range h.entries {
					if _, seen := got[e.flag]; !seen && c.want[e.flag] != (span{}) {
						got[e.flag] = span{e.number, h.latestNumber(e.flag)}
					}
				}
				return err
			})
			if err != nil || !maps.Equal(got, c.want) {
				t.Errorf("kept %v, %v; want %v", got, err, c.want)
			}
		})
	}
}
