// Package fanout runs the parts of one call concurrently, so that the store combines their round
// trips and writes. host/api reads pages with it, and host/apply plans and commits services.
package fanout

import "sync"

// Map calls do for 0 to n-1, each in a goroutine, and returns the results in order. It raises a
// panic again in the caller's goroutine, where the server recovers it.
func Map[R any](n int, do func(i int) (R, error)) ([]R, []error) {
	results, errs, panics := make([]R, n), make([]error, n), make([]any, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			defer func() { panics[i] = recover() }()
			results[i], errs[i] = do(i)
		})
	}
	wg.Wait()
	for _, value := range panics {
		if value != nil {
			panic(value)
		}
	}
	return results, errs
}
