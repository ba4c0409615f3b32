package socket

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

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
	_          [4]uint8
	ID         diagID
	_          [3]uint32
	UID, Inode uint32
}

// FromOwnUser reports whether this process's user has opened the other end of an IPv4 loopback
// connection, and has not closed it. It asks the kernel for that one socket, because /proc/net/tcp
// can have megabytes.
func FromOwnUser(conn net.Conn) (bool, error) {
	own, ownErr := netip.ParseAddrPort(conn.LocalAddr().String())
	peer, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	if err := errors.Join(ownErr, err); err != nil {
		return false, err
	}
	const all = ^uint32(0)
	id := diagID{Cookie: [2]uint32{all, all}}
	binary.BigEndian.PutUint16(id.LocalPort[:], peer.Port())
	binary.BigEndian.PutUint16(id.RemotePort[:], own.Port())
	copy(id.Local[:], peer.Addr().AsSlice())
	copy(id.Remote[:], own.Addr().AsSlice())
	request := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: all, ID: id}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	reply, err := diagnose(request)
	switch {
	case errors.Is(err, unix.ENOENT):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("cannot look up a connection's user with netlink: %w", err)
	case reply.Inode == 0: // a closed socket may seem to be root's
		return false, nil
	case reply.ID.RemotePort != id.RemotePort: // without such a connection, the kernel returns a listener
		return false, nil
	}
	return int(reply.UID) == os.Geteuid(), nil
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
