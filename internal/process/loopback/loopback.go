// Package loopback reserves loopback ports for programs that start later or restart at the
// same address. Tests, benchmarks and demos call it. Listening on port 0 and closing the
// socket is not enough: the kernel can give that port to an outgoing connection or to another
// process.
package loopback

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
)

// The ports lie below those that kernels give to clients, and above those that are
// well known. The first port of each block is listened on by the process whose block
// it is, until that ends: no other process that asks here hands out the block's ports.
const (
	first     = 12_000
	blockSize = 32
	blocks    = 560
)

var (
	mu    sync.Mutex
	next  int // port to look at
	end   int // of the block; 0 = there is none yet
	tried int // blocks
	held  []net.Listener
)

// Free returns an address, 127.0.0.1 and a port, where nobody listens, and that is
// returned to nobody else on this machine as long as this process lives. Safe for
// concurrent use.
func Free() (string, error) {
	mu.Lock()
	defer mu.Unlock()
	for {
		for next < end {
			address := fmt.Sprintf("127.0.0.1:%d", next)
			next++
			if available(address) {
				return address, nil
			}
		}
		if err := takeBlock(); err != nil {
			return "", err
		}
	}
}

// available reports whether a listener can bind address.
func available(address string) bool {
	// A child that is forked now would keep the port bound until it calls exec. On some other
	// systems, net.Listen takes this lock itself.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", address)
	return err == nil && l.Close() == nil
}

// takeBlock takes the next block that is nobody's. Processes begin at different ones.
func takeBlock() error {
	for ; tried < blocks; tried++ {
		from := first + (os.Getpid()*7+tried)%blocks*blockSize
		if l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", from)); err == nil {
			tried++
			held = append(held, l)
			next, end = from+1, from+blockSize
			return nil
		}
	}
	return errors.New("loopback: all port ranges are in use")
}
