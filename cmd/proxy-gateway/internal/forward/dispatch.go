package forward

// maxSpare is how many finished goroutines wait for another client. Reusing one saves
// growing a new stack, which is a large part of the cost of a short connection.
const maxSpare = 64

// dispatch serves a client on a spare goroutine or a new one.
func (s *Server) dispatch(c *client) {
	select {
	case s.handoff <- c:
	default:
		go s.serveClients(c)
	}
}

func (s *Server) serveClients(c *client) {
	for c != nil {
		c.run()
		if c = nil; s.spare.Add(1) <= maxSpare {
			select {
			case c = <-s.handoff:
			case <-s.end.Done():
			}
		}
		s.spare.Add(-1)
	}
}

func (c *client) run() {
	defer c.s.picking.Done()
	defer func() {
		if !c.handed.Load() {
			c.end()
		}
	}()
	defer c.s.survive()
	switch {
	case !c.handshake():
	case c.excess:
		c.refuseConnection()
	case c.socks:
		c.serveSOCKS()
	default:
		c.serve()
		if c.conn.secure != nil && !c.handed.Load() {
			_ = c.conn.closeWrite()
		}
	}
}
