package socket

import (
	"net/netip"
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	batchSize    = 128
	unsureEvents = unix.EPOLLRDHUP | unix.EPOLLHUP | unix.EPOLLERR | unix.EPOLLPRI
)

// registry holds the open sockets. The loops run while there are any.
var registry struct {
	sync.Mutex
	byFD  []*Conn
	open  int
	loops []*loop
}

// loop is an edge-triggered epoll instance. Its goroutine waits for it in the runtime's
// poller, so that it occupies no thread.
type loop struct {
	fd   int
	file *os.File
}

// register takes ownership of a non-blocking socket, even if it fails.
func register(fd int, remote netip.AddrPort) (*Conn, error) {
	c := &Conn{fd: fd, remote: remote}
	c.in.wake, c.out.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	l, err := assign(c)
	if err == nil {
		event := syscall.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLET | unsureEvents, Fd: int32(fd)}
		err = syscall.EpollCtl(l.fd, unix.EPOLL_CTL_ADD, fd, &event)
	}
	if err != nil {
		release(fd)
		return nil, os.NewSyscallError("epoll", err)
	}
	return c, nil
}

func assign(c *Conn) (*loop, error) {
	registry.Lock()
	defer registry.Unlock()
	for len(registry.byFD) <= c.fd {
		registry.byFD = append(registry.byFD, nil)
	}
	registry.byFD[c.fd] = c
	registry.open++
	if len(registry.loops) == 0 {
		// Fewer loops get larger batches. Requests and bulk copies use the other cores.
		for range (runtime.GOMAXPROCS(0) + 1) / 2 {
			l, err := startLoop()
			if err != nil {
				return nil, err
			}
			registry.loops = append(registry.loops, l)
		}
	}
	// The two sockets of a tunnel tend to have consecutive numbers. Without the division,
	// half of the loops would carry all downloads.
	return registry.loops[c.fd/2%len(registry.loops)], nil
}

// release closes a registered socket, which also removes it from its epoll instance.
func release(fd int) {
	registry.Lock()
	registry.byFD[fd] = nil
	if registry.open--; registry.open == 0 {
		for _, l := range registry.loops {
			go func() { _ = l.file.Close() }() // waits for the loop, which may be the caller
		}
		registry.loops = nil
	}
	registry.Unlock()
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOSE, uintptr(fd), 0, 0)
}

func startLoop() (*loop, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	_ = unix.SetNonblock(fd, true) // checked below
	l := &loop{fd: fd, file: os.NewFile(uintptr(fd), "epoll")}
	raw, err := l.file.SyscallConn()
	if err == nil {
		err = l.file.SetWriteDeadline(epoch) // fails unless the runtime polls the file
	}
	if err != nil {
		_ = l.file.Close()
		return nil, err
	}
	go func() { _ = raw.Read(poll) }() // until the file is closed
	return l, nil
}

// poll dispatches the pending events. It returns false, to be called again for later ones.
func poll(fd uintptr) bool {
	var events [batchSize]unix.EpollEvent
	var conns [batchSize]*Conn
	for {
		n, _, e := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, fd, uintptr(unsafe.Pointer(&events)), batchSize, 0, 0, 0)
		if e == syscall.EINTR {
			continue
		}
		if e != 0 {
			panic(os.NewSyscallError("epoll_wait", e)) // only for invalid arguments
		}
		registry.Lock()
		for i := range n {
			conns[i] = registry.byFD[events[i].Fd]
		}
		registry.Unlock()
		for i, c := range conns[:n] {
			if c != nil {
				c.dispatch(events[i].Events)
			}
		}
		if n < batchSize {
			return false
		}
		runtime.Gosched()
	}
}

func (c *Conn) dispatch(events uint32) {
	if events&unsureEvents != 0 {
		c.unsure.Store(true) // before readable, so that a reader that sees one sees both
		c.notifyHangup()
	}
	if events&(unix.EPOLLOUT|unsureEvents) != 0 {
		c.out.signal()
	}
	if events&(unix.EPOLLIN|unsureEvents) == 0 {
		return
	}
	if c.readable.Store(true); c.parked.Swap(false) {
		c.handler()
	} else {
		c.in.signal()
	}
}

// OnHangup sets a function that is called whenever HungUp may have become true. It runs on an
// event loop or in Close, and must not block.
func (c *Conn) OnHangup(notify func()) { c.hangup.Store(&notify) }

// HungUp reports whether c is closed or the peer has stopped sending, even if data remains
// to be read.
func (c *Conn) HungUp() bool {
	if !c.unsure.Load() || !c.acquire() {
		return c.closed.Load()
	}
	defer c.mu.RUnlock()
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(c.fd), Events: unix.POLLRDHUP}}, 0)
		if err != unix.EINTR { //nolint:errorlint // an Errno
			return n > 0
		}
	}
}
