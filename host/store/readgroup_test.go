package store

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// slowServer answers after 10 ms with the revision that it had when the read arrived.
type slowServer struct {
	reads, revision atomic.Uint64
	corrupt         string
}

func (s *slowServer) read(_ context.Context, q *Query) (*Answer, error) {
	s.reads.Add(1)
	a := &Answer{Revision: s.revision.Load(), Records: map[string]Record{}}
	time.Sleep(10 * time.Millisecond)
	if slices.Contains(q.Records, s.corrupt) {
		return nil, ErrForeign
	}
	for _, key := range q.Records {
		a.Records[key] = Record{Value: []byte(key)}
	}
	return a, nil
}

func TestGroupedReads(t *testing.T) {
	for _, corrupt := range []string{"", "500"} {
		synctest.Test(t, func(t *testing.T) {
			server := &slowServer{corrupt: corrupt}
			reader := &groupedReader{read: server.read}
			var wg sync.WaitGroup
			for i := range 1000 {
				key, written := strconv.Itoa(i), server.revision.Add(1)
				wg.Go(func() {
					a, err := reader.Read(t.Context(), &Query{Records: []string{key}})
					switch {
					case key == corrupt:
						if !errors.Is(err, ErrForeign) {
							t.Errorf("the corrupt key: %v", err)
						}
					case err != nil || a.Revision < written || len(a.Records) != 1 || string(a.Records[key].Value) != key:
						t.Errorf("key %s, written at %d: %+v, %v", key, written, a, err)
					}
				})
				time.Sleep(20 * time.Microsecond)
			}
			wg.Wait()
			if n := server.reads.Load(); corrupt == "" && n > directReads+10 {
				t.Errorf("%d round trips for 1000 reads in 20 ms", n)
			}
		})
	}
}
