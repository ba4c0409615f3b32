package forward

// Queued counts the requests in the wait queues. Stats.Waiting also includes
// those that are about to enter one, whose order is not settled yet.
func (s *Server) Queued() (n int64) {
	s.queuesMu.RLock()
	defer s.queuesMu.RUnlock()
	for _, q := range s.queues {
		n += int64(q.Len())
	}
	return n
}

// ParseHello is parseHello.
var ParseHello = parseHello
