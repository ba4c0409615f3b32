package localport

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// The kernel forgets who has opened a closed socket once its FIN is acknowledged, so a client that
// writes and closes could not be admitted. New connections therefore drop a FIN until their owner is
// known, and the client repeats it after about 200 ms.

// holdFINs applies to the connections that a listener gets from now on.
func holdFINs(l *net.TCPListener) error {
	const flagsOffset, fin, wholePacket = 13, 1, ^uint32(0)
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flagsOffset},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: fin, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K},
		{Code: unix.BPF_RET | unix.BPF_K, K: wholePacket},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	return control(l, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
	})
}

// admitFIN ends that for one connection. It fails if the connection has no filter.
func admitFIN(conn *net.TCPConn) error {
	return control(conn, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) })
}

func control(socket syscall.Conn, set func(fd int) error) (setErr error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	if err := raw.Control(func(fd uintptr) { setErr = set(int(fd)) }); err != nil {
		return err
	}
	return setErr
}

// hasBacklog reports whether a connection is waiting to be accepted.
func hasBacklog(l syscall.Conn) bool {
	events := []unix.PollFd{{Events: unix.POLLIN}}
	poll := func(fd int) error {
		events[0].Fd = int32(fd)
		_, err := unix.Poll(events, 0)
		return err
	}
	return control(l, poll) != nil || events[0].Revents != 0 // if in doubt, Accept finds out
}
