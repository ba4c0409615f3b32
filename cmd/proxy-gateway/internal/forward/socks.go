package forward

import (
	"bytes"
	"encoding/binary"
	"net/http"
	"net/netip"
	"strings"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// Constants of RFC 1928 and RFC 1929.
const (
	socksVersion    = 5
	passwordVersion = 1

	methodNone         = 0
	methodPassword     = 2
	methodUnacceptable = 0xff

	commandConnect = 1

	addressIPv4 = 1
	addressName = 3
	addressIPv6 = 4

	replySucceeded          = 0
	replyFailure            = 1
	replyNotAllowed         = 2
	replyHostUnreachable    = 4
	replyTimeout            = 6
	replyCommandUnsupported = 7
	replyAddressUnsupported = 8
)

// socksReply has no bound address, which could reveal the proxy.
func socksReply(code byte) []byte {
	return []byte{socksVersion, code, 0, addressIPv4, 0, 0, 0, 0, 0, 0}
}

// socksMessage is the refusal as a SOCKS5 client receives it.
func (r *refusal) socksMessage() []byte {
	if r.socks != nil {
		return r.socks
	}
	switch r.status {
	case http.StatusForbidden, http.StatusMisdirectedRequest:
		return socksReply(replyNotAllowed)
	case http.StatusBadGateway:
		return socksReply(replyHostUnreachable)
	case http.StatusGatewayTimeout:
		return socksReply(replyTimeout)
	}
	return socksReply(replyFailure)
}

// socksReader reads the fields of a handshake. After an error, it returns zeros.
type socksReader struct {
	r   *wire.Reader
	err error
}

func (s *socksReader) next(n int) []byte {
	field := make([]byte, n)
	for rest := field; len(rest) > 0 && s.err == nil; {
		s.err = s.r.Await()
		got := copy(rest, s.r.Buffered())
		s.r.Discard(got)
		rest = rest[got:]
	}
	return field
}

// counted reads a field that starts with its length.
func (s *socksReader) counted() []byte { return s.next(int(s.next(1)[0])) }

// serveSOCKS reads a SOCKS5 handshake and then treats it as a CONNECT request.
func (c *client) serveSOCKS() {
	c.conn.together(c.s.Limits.Headers)
	if !c.await() {
		return
	}
	c.begin()
	in := &socksReader{r: &c.r}
	no := c.socksLogin(in)
	if no == nil {
		no = c.socksRequest(in)
	}
	switch {
	case in.err != nil:
		c.answer(&refusal{silent: true})
	case no != nil:
		c.answer(no)
	default:
		c.s.Stats.Requests.Add(1)
		c.tunnel()
	}
}

func (c *client) socksLogin(in *socksReader) *refusal {
	unacceptable := []byte{socksVersion, methodUnacceptable}
	if in.next(1)[0] != socksVersion {
		return &refusal{status: http.StatusBadRequest, token: "http_request_error", socks: unacceptable}
	}
	denied := &refusal{status: http.StatusProxyAuthRequired, token: "http_request_denied", socks: unacceptable}
	send := func(message ...byte) {
		if in.err == nil {
			_, in.err = c.conn.Write(message)
		}
	}
	methods := in.counted()
	anonymous := c.s.Clients == nil && bytes.IndexByte(methods, methodNone) >= 0
	password := bytes.IndexByte(methods, methodPassword) >= 0
	switch {
	case anonymous && !password: // a username may have a session or labels
		send(socksVersion, methodNone)
		return nil
	case !password:
		return denied
	}
	send(socksVersion, methodPassword)
	denied.socks = []byte{passwordVersion, replyFailure}
	if in.next(1)[0] != passwordVersion || c.authenticate(string(in.counted()), string(in.counted())) != "" {
		return denied
	}
	send(passwordVersion, replySucceeded)
	return nil
}

func (c *client) socksRequest(in *socksReader) *refusal {
	invalid := func(code byte) *refusal {
		return &refusal{status: http.StatusBadRequest, token: "http_request_error", socks: socksReply(code)}
	}
	head := in.next(4)
	var to target.Target
	var err error
	switch {
	case head[0] != socksVersion:
		return invalid(replyFailure)
	case head[1] != commandConnect:
		return invalid(replyCommandUnsupported)
	case head[3] == addressIPv4:
		to.Addr = netip.AddrFrom4([4]byte(in.next(4)))
	case head[3] == addressIPv6:
		to.Addr = netip.AddrFrom16([16]byte(in.next(16)))
	case head[3] == addressName:
		name := string(in.counted())
		if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
			to, err = target.Parse(name, 1)
		} else {
			to, err = target.ParseHost(name)
		}
	default:
		return invalid(replyAddressUnsupported)
	}
	if to.Port = binary.BigEndian.Uint16(in.next(2)); err != nil || to.Port == 0 {
		return invalid(replyFailure)
	}
	c.q = wire.Request{Method: http.MethodConnect, Connect: true, Target: to}
	return nil
}
