package upstream

import (
	"errors"
	"fmt"
	"net"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// SOCKS4 reply codes. The two after socks4Failed concern the user ID.
const (
	socks4Granted   = 90
	socks4Failed    = 91
	socks4WrongUser = 93
)

// SOCKS4 reports whether the proxy speaks SOCKS4 or SOCKS4A, which reach only IPv4 targets.
func (p Proxy) SOCKS4() bool {
	return p.Protocol == controlplanev1.Proxy_PROTOCOL_SOCKS4 || p.Protocol == controlplanev1.Proxy_PROTOCOL_SOCKS4A
}

// socks4 requests a tunnel from a SOCKS4 proxy. A name is sent in the SOCKS4A form. The
// protocol has a user ID but no password.
func socks4(conn net.Conn, p Proxy, to target.Target) error {
	address, name := [4]byte{0, 0, 0, 1}, to.Name+"\x00"
	if to.Addr.Is4() {
		address, name = to.Addr.As4(), ""
	} else if to.Addr.IsValid() {
		return &Error{Stage: Handshake, Class: controlplanev1.ErrorClass_ERROR_CLASS_POLICY, Local: true, Err: errors.New("SOCKS4 cannot reach an IPv6 target")}
	}
	request := append([]byte{4, commandConnect, byte(to.Port >> 8), byte(to.Port)}, address[:]...)
	if _, err := conn.Write(append(request, p.Username+"\x00"+name...)); err != nil {
		return err
	}
	var answer [8]byte
	if err := read(conn, answer[:], "no response to CONNECT"); err != nil {
		return err
	}
	switch version, reply := answer[0], int(answer[1]); {
	case version != 0 && version != 4, reply < socks4Granted || reply > socks4WrongUser:
		return protocolError("the CONNECT response begins with %#x, which is not SOCKS4", answer[:2])
	case reply == socks4Failed: // covers both an unreachable target and a denied request
		return &Error{Stage: Handshake, Class: controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, Status: reply, Target: true, Err: fmt.Errorf("the proxy rejected CONNECT with reply %d", reply)}
	case reply != socks4Granted:
		return &Error{Stage: Handshake, Class: controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, Status: reply, Err: errors.New("the proxy rejected the user ID")}
	}
	return nil
}
