// Package socket provides TCP connections driven by its own epoll loops. Unlike package net, it
// remembers that a socket is drained, which saves a failing read per message, and it can call a
// function when data arrives or the peer leaves, so that watching a socket needs no goroutine.
// On systems other than Linux, its constructors return those of package net, and Windows has
// no Conn. [ReadBatch] and [WriteBatch] save system calls for protocols with small frames.
// proxy-gateway, dona proxy and the ports of dona run call it.
package socket
