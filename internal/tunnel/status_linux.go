package tunnel

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// tcpRTOMaxMS limits the pause between retransmissions and between window probes. Linux has it since 6.15.
	tcpRTOMaxMS   = 44
	defaultRTOMax = 2 * time.Minute
)

// control does nothing if the socket is closed.
func control(conn net.Conn, do func(fd int)) {
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { do(int(fd)) })
		}
	}
}

// setOption ignores errors: a kernel that lacks an option only takes longer to notice a dead peer.
func setOption(fd, name int, value int64) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, name, int(value))
}

// probePeer makes the kernel probe a silent peer several times within the timeout. It reports whether
// statusOf shows the results. Package net has already enabled keepalives.
func probePeer(conn net.Conn, c net.KeepAliveConfig) (observable bool) {
	control(conn, func(fd int) {
		setOption(fd, unix.TCP_KEEPIDLE, int64(c.Idle/time.Second))
		setOption(fd, unix.TCP_KEEPINTVL, int64(c.Interval/time.Second))
		setOption(fd, unix.TCP_KEEPCNT, int64(c.Count))
		setOption(fd, tcpRTOMaxMS, min(c.Idle, defaultRTOMax).Milliseconds())
	})
	return true
}

// restoreBackoff prepares a socket for closing. The kernel discards the unsent data of a closed
// socket as soon as the pause between its window probes reaches the limit.
func restoreBackoff(conn net.Conn) {
	control(conn, func(fd int) { setOption(fd, tcpRTOMaxMS, defaultRTOMax.Milliseconds()) })
}

func statusOf(conn net.Conn) (status socketStatus) {
	if _, isUnix := conn.(*net.UnixConn); isUnix {
		return unixStatus(conn)
	}
	control(conn, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err != nil {
			return
		}
		closed := info.State == unix.BPF_TCP_CLOSE
		status = socketStatus{
			closed:      closed,
			peerClosed:  closed || info.State == unix.BPF_TCP_CLOSE_WAIT,
			delivered:   closed || info.Unacked == 0 && info.Notsent_bytes == 0,
			received:    info.Segs_in,
			transferred: info.Bytes_acked + info.Bytes_received,
			sinceReply:  time.Duration(min(info.Last_ack_recv, info.Last_data_recv)) * time.Millisecond,
			probes:      int(info.Probes),
			backoff:     int(info.Backoff),
		}
	})
	return status
}

// unixStatus describes a Unix socket, which writes directly into its peer's queue.
func unixStatus(conn net.Conn) socketStatus {
	status := socketStatus{delivered: true}
	control(conn, func(fd int) {
		events := []unix.PollFd{{Fd: int32(fd)}}
		_, err := unix.Poll(events, 0)
		status.closed = err == nil && events[0].Revents&unix.POLLHUP != 0
	})
	return status
}
