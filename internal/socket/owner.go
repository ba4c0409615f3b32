package socket

import "errors"

// ErrNoOwner means that the kernel knows no such socket, or no longer knows who has opened it.
var ErrNoOwner = errors.New("the socket is already closed, or the kernel does not list it")

// An Owner is the user who has opened a socket.
type Owner struct {
	UID   int
	Inode uint32 // as in /proc/PID/fd; 0 if the socket is closed
}
