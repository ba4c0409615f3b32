package tunnel

import (
	"errors"
	"time"
)

const deliveryPoll = 50 * time.Millisecond

var errShutdown = errors.New("dona is stopping, and the connection is still open")

// awaitDelivery waits until a peer that reads slowly has what the application wrote before it exited.
// The kernel would do that for a direct connection. One empty send queue may be a pause between two
// writes, so it takes two in a row.
func awaitDelivery(to side, timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	for empty := 0; empty < 2 && time.Now().Before(deadline); time.Sleep(deliveryPoll) {
		if to.delivered() {
			empty++
		} else {
			empty = 0
		}
	}
}
