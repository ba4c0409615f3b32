// Package socket provides TCP connections driven by its own epoll loops. Unlike package net, it
// remembers that a socket is drained, which saves a failing read per message, and it can call a
// function when data arrives or the peer leaves, so that watching a socket needs no goroutine.
// On systems other than Linux, its constructors return those of package net, and Windows has
// no Conn. proxy-gateway and dona proxy call it.
package socket
