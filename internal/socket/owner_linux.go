package socket

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// diagID is the kernel's inet_diag_sockid. Its ports are big-endian.
type diagID struct {
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	Interface             uint32
	Cookie                [2]uint32
}

// diagRequest is a message with an inet_diag_req_v2.
type diagRequest struct {
	Header           unix.NlMsghdr
	Family, Protocol uint8
	_                [2]uint8
	States           uint32
	ID               diagID
}

// diagReply is a message with an inet_diag_msg.
type diagReply struct {
	Header     unix.NlMsghdr
	_          [2]uint8
	Timer, _   uint8
	ID         diagID
	_          [3]uint32
	UID, Inode uint32
}

// FromOwnUser reports whether this process's user has opened the other end of a loopback connection.
func FromOwnUser(conn net.Conn) (bool, error) {
	owner, err := PeerOwner(conn)
	if errors.Is(err, ErrNoOwner) {
		return false, nil
	}
	return err == nil && owner.UID == os.Geteuid(), err
}

// PeerOwner returns who has opened the other end of a loopback connection. It asks the kernel for
// that one socket, because /proc/net/tcp can have megabytes.
func PeerOwner(conn net.Conn) (Owner, error) {
	own, ownErr := netip.ParseAddrPort(conn.LocalAddr().String())
	peer, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	if err := errors.Join(ownErr, err); err != nil {
		return Owner{}, err
	}
	reply, err := find(peer, own)
	if err != nil {
		return Owner{}, err
	}
	const timeWait = 3 // what is left of such a socket seems to be root's
	if reply.Inode == 0 && (reply.Timer == timeWait || !keepsOwners()) {
		return Owner{}, ErrNoOwner
	}
	return Owner{int(reply.UID), reply.Inode}, nil
}

// ListenerOwner returns who has opened the socket that accepts TCP connections to an address of this machine.
func ListenerOwner(address netip.AddrPort) (Owner, error) {
	reply, err := find(address, netip.AddrPortFrom(address.Addr(), 0))
	return Owner{int(reply.UID), reply.Inode}, err
}

// keepsOwners reports whether the kernel knows the user of a socket that no process has open, such as
// one that is sending its last data. Older kernels report root. A connection that has not been accepted
// is such a socket.
var keepsOwners = sync.OnceValue(func() bool {
	notRoot := max(os.Geteuid(), 1)
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = unix.Fchown(int(fd), notRoot, -1) }) // a failure shows in the result
	}}
	l, err := config.Listen(context.Background(), "tcp4", "127.0.0.1:0")
	if err != nil {
		return false
	}
	defer func() { _ = l.Close() }()
	conn, err := net.DialTCP("tcp4", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	reply, err := find(l.Addr().(*net.TCPAddr).AddrPort(), conn.LocalAddr().(*net.TCPAddr).AddrPort())
	return err == nil && reply.Inode == 0 && int(reply.UID) == notRoot
})

// find returns the TCP socket with these addresses. For a listener, the remote port is 0.
func find(local, remote netip.AddrPort) (diagReply, error) {
	const all = ^uint32(0)
	id := diagID{Cookie: [2]uint32{all, all}}
	binary.BigEndian.PutUint16(id.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(id.RemotePort[:], remote.Port())
	copy(id.Local[:], local.Addr().Unmap().AsSlice())
	copy(id.Remote[:], remote.Addr().Unmap().AsSlice())
	request := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: all, ID: id}
	if local.Addr().Unmap().Is6() {
		request.Family = unix.AF_INET6
	}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	reply, err := diagnose(request)
	switch {
	case errors.Is(err, unix.ENOENT):
		return diagReply{}, ErrNoOwner
	case err != nil:
		return diagReply{}, fmt.Errorf("cannot look up a connection's user with netlink: %w", err)
	case reply.ID.RemotePort != id.RemotePort: // without such a connection, the kernel returns a listener
		return diagReply{}, ErrNoOwner
	}
	return reply, nil
}

func diagnose(request diagRequest) (reply diagReply, _ error) {
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return reply, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return reply, err
	}
	defer func() { _ = unix.Close(fd) }()
	if err := unix.Sendto(fd, message, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return reply, err
	}
	received := make([]byte, 1<<10)
	if _, _, err := unix.Recvfrom(fd, received, unix.MSG_DONTWAIT); err != nil { // the kernel replies during the send
		return reply, err
	}
	if _, err := binary.Decode(received, binary.NativeEndian, &reply); err != nil {
		return reply, err
	}
	if reply.Header.Type == unix.NLMSG_ERROR {
		return reply, unix.Errno(-int32(binary.NativeEndian.Uint32(received[unix.SizeofNlMsghdr:])))
	}
	return reply, nil
}
