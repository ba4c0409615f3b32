package endpoint

import (
	"net"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/socket"
)

var _ hop.HTTP2Sockets = (*transport)(nil)

// AdoptHTTP2 implements hop.HTTP2Sockets.
func (*transport) AdoptHTTP2(tcp net.Conn) net.Conn {
	conn := socket.Adopt(tcp)
	return &batchedConn{Conn: conn, in: socket.ReadBatch{Source: conn}, out: socket.WriteBatch{Send: conn.Write}}
}

// batchedConn leaves it to Read to report a failed write, after any GOAWAY or TLS alert that explains it.
type batchedConn struct {
	net.Conn
	in  socket.ReadBatch
	out socket.WriteBatch
}

func (c *batchedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c *batchedConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// Close sends the last frames if that requires no waiting.
func (c *batchedConn) Close() error {
	_ = c.SetWriteDeadline(epoch) // fails only once it is closed
	c.out.Flush()
	return c.Conn.Close()
}
