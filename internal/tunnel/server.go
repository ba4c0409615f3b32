package tunnel

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/dodona-project/dodona/internal/client/fence"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/process/appdial"
	"github.com/dodona-project/dodona/internal/socket"
	"github.com/dodona-project/dodona/internal/spec/person"
)

// A Server connects the callers that its gate and its fence admit to an application. It never accepts plaintext.
type Server struct {
	acceptor
	admission *mtls.Server
	fence     *fence.Fence
	tls       *tls.Config
	dialer    *appdial.Dialer
}

// NewServer returns the server of the application to which dialer connects.
func NewServer(c Config, gate *mtls.Gate, role *fence.Fence, dialer *appdial.Dialer) *Server {
	config := gate.Secure(&tls.Config{NextProtos: []string{protocolName}, ClientAuth: tls.RequireAnyClientCert})
	return &Server{acceptor: newAcceptor(c), admission: &mtls.Server{Gate: gate}, fence: role, tls: config, dialer: dialer}
}

// Serve returns when ctx has ended, and the connections after it.
func (s *Server) Serve(ctx context.Context, l net.Listener) {
	s.serve(ctx, l, func(running context.Context, raw net.Conn) { s.serveTunnel(ctx, running, raw) })
}

// cancelingConn ends a context when it is closed, which is how a gate excludes a caller.
type cancelingConn struct {
	net.Conn
	cancel context.CancelFunc
}

func (c cancelingConn) Close() error {
	c.cancel()
	return c.Conn.Close()
}

// serveTunnel closes an idle tunnel when accepting ends, and a busy one when running does.
func (s *Server) serveTunnel(accepting, running context.Context, raw net.Conn) {
	ctx, cancel := context.WithCancel(running)
	defer cancel()
	records := newRecordSocket(raw)
	conn, err := s.admission.Gate.Handshake(accepting, cancelingConn{records, cancel}, s.tls)
	if err != nil {
		_ = raw.Close()
		return
	}
	origin := mtls.OriginOf(conn)
	t := tunnel{secure: conn, records: records, socket: origin.Conn, peer: watchPeer(raw, s.DeadPeerTimeout)}
	defer t.close()
	secure, isTLS := conn.(*tls.Conn)
	if !isTLS || secure.ConnectionState().NegotiatedProtocol != protocolName {
		s.warn("rejected a connection that does not come from dona run --call tcp:"+s.admission.Gate.Service, "address", origin.Address)
		return
	}
	for {
		next := &stream{tunnel: t}
		stop := context.AfterFunc(accepting, t.close)
		err := next.expect(frameOpen, serverIdle)
		if !stop() || err != nil || !s.serveStream(ctx, next, origin) {
			return
		}
	}
}

// serveStream reports whether the tunnel can carry another connection.
func (s *Server) serveStream(ctx context.Context, caller *stream, origin mtls.Origin) bool {
	admitted, err := s.admission.Admit(mtls.Call{Origin: origin})
	if err != nil {
		_ = caller.send(frameRefuse, err.Error()) // the tunnel is closed in any case
		return false
	}
	ctx, leave, err := s.fence.Enter(ctx, admitted.Caller)
	if err != nil {
		s.warn("refused a session", "caller", admitted.Caller, "address", origin.Address, "reason", err)
		_ = caller.send(frameRefuse, codeNotPrimary+err.Error())
		return false
	}
	defer leave()
	conn, err := s.dialer.Dial(ctx)
	if err != nil {
		s.warn("cannot connect to the application", "error", err)
		_ = caller.refuseWithoutApplication(admitted.Caller, err)
		return false
	}
	if person.Is(admitted.Caller) { // the application's own log has the source
		s.Log.Info("admitted a person", "caller", admitted.Caller, "address", origin.Address.String(), "source", conn.LocalAddr().String())
	}
	conn = socket.Adopt(conn)
	defer func() { _ = conn.Close() }()
	application := plain{conn}
	reset := func() {
		application.reset()
		caller.reset()
	}
	defer context.AfterFunc(ctx, reset)()
	defer caller.peer.onDeath(func() {
		s.warn("reset a connection", "caller", origin.Address, "error", errDeadPeer)
		reset()
	})()
	return caller.send(frameAccept, "") == nil && relay(application, caller)
}
