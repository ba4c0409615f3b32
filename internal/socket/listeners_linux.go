package socket

import (
	"encoding/binary"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listeners returns the addresses of the TCP sockets that listen on a port, by inode. Unlike a read of
// /proc/net/tcp, it does not make the kernel visit every connection.
func Listeners(port uint16) (map[uint32]netip.AddrPort, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	found := map[uint32]netip.AddrPort{}
	for family, size := range map[uint8]int{unix.AF_INET: 4, unix.AF_INET6: 16} {
		request := diagRequest{Family: family, Protocol: unix.IPPROTO_TCP, States: 1 << unix.BPF_TCP_LISTEN}
		binary.BigEndian.PutUint16(request.ID.LocalPort[:], port)
		err := dump(fd, request, func(reply diagReply) {
			if reply.ID.LocalPort == request.ID.LocalPort {
				ip, _ := netip.AddrFromSlice(reply.ID.Local[:size])
				found[reply.Inode] = netip.AddrPortFrom(ip.Unmap(), port)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// dump visits every socket that matches a request.
func dump(fd int, request diagRequest, visit func(diagReply)) error {
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP}
	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return err
	}
	if err := unix.Sendto(fd, message, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return err
	}
	received := make([]byte, 8<<10)
	for {
		n, _, err := unix.Recvfrom(fd, received, unix.MSG_DONTWAIT) // the kernel queues each part before it is read
		if err != nil {
			return err
		}
		messages, err := syscall.ParseNetlinkMessage(received[:n])
		if err != nil {
			return err
		}
		for _, m := range messages {
			if m.Header.Type == unix.NLMSG_DONE || m.Header.Type == unix.NLMSG_ERROR {
				return statusOf(m.Data)
			}
			var reply diagReply
			if _, err := binary.Decode(append(make([]byte, unix.SizeofNlMsghdr), m.Data...), binary.NativeEndian, &reply); err != nil {
				return err
			}
			visit(reply)
		}
	}
}

// statusOf returns the error in the last message of a dump.
func statusOf(data []byte) error {
	if len(data) < 4 || binary.NativeEndian.Uint32(data) == 0 {
		return nil
	}
	return unix.Errno(-int32(binary.NativeEndian.Uint32(data)))
}
