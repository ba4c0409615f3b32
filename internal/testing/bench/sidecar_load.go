package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// pattern is the same in every process.
var pattern = sync.OnceValue(func() []byte {
	data := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return data
})

// sidecarLoad is one kind of traffic through a pair of proxies.
type sidecarLoad struct {
	name       string
	protocol   string
	method     string // for HTTP
	size       int    // of a response, and of a request other than GET
	concurrent int
	reconnects bool // each call has a new local connection
}

var sidecarLoads = []sidecarLoad{
	{"GET", overHTTP, http.MethodGet, 1 << 10, 16, false},
	{"POST", overHTTP, http.MethodPost, 1 << 10, 16, false},
	{"gRPC", overGRPC, "", 1 << 10, 16, false},
	{"TCP, a round trip of 128 bytes", overTCP, "", 128, 16, false},
	{"TCP, 1 MiB each way, 2 concurrent", overTCP, "", 1 << 20, 2, false},
	{"GET on a new connection", overHTTP, http.MethodGet, 1 << 10, 16, true},
	{"TCP, a round trip on a new connection", overTCP, "", 128, 16, true},
	{"GET of 20 KiB, 3 concurrent", overHTTP, http.MethodGet, 20 << 10, 3, false},
	{"POST of 20 KiB, 3 concurrent", overHTTP, http.MethodPost, 20 << 10, 3, false},
	{"gRPC of 20 KiB, 3 concurrent", overGRPC, "", 20 << 10, 3, false},
}

// sidecarClient sends a load to one address, and compares every response with what it must be.
type sidecarClient struct {
	sidecarLoad
	address string
	http    *http.Transport
	grpc    *grpc.ClientConn
	conns   []net.Conn // by caller
	buffers [][]byte   // by caller
}

func (l sidecarLoad) client(address string) (c *sidecarClient, err error) {
	c = &sidecarClient{sidecarLoad: l, address: address, conns: make([]net.Conn, l.concurrent)}
	for range l.concurrent {
		c.buffers = append(c.buffers, make([]byte, l.size))
	}
	c.http = &http.Transport{MaxIdleConnsPerHost: l.concurrent, DisableKeepAlives: l.reconnects}
	c.grpc, err = grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	return c, err
}

func (c *sidecarClient) close() {
	c.http.CloseIdleConnections()
	_ = c.grpc.Close()
	for _, conn := range c.conns {
		if conn != nil {
			_ = conn.Close()
		}
	}
}

// call makes one call for one of the concurrent callers.
func (c *sidecarClient) call(caller int) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	want := pattern()[rand.N(1<<20):][:c.size] // so that another call's response is noticed
	if c.method == http.MethodGet {
		want = pattern()[:c.size]
	}
	got := c.buffers[caller]
	switch c.protocol {
	case overHTTP:
		err = c.callHTTP(ctx, want, got)
	case overTCP:
		err = c.callTCP(caller, want, got)
	default:
		var response wrapperspb.BytesValue
		err = c.grpc.Invoke(ctx, echoMethod, wrapperspb.Bytes(want), &response)
		got = response.Value
	}
	if err == nil && !bytes.Equal(got, want) {
		return errors.New("the response has the wrong content")
	}
	return err
}

// callOnce makes one call on a connection of its own.
func (l sidecarLoad) callOnce(address string) error {
	c, err := l.client(address)
	if err != nil {
		return err
	}
	defer c.close()
	return c.call(0)
}

func (c *sidecarClient) callHTTP(ctx context.Context, payload, response []byte) error {
	var body io.Reader
	if c.method != http.MethodGet {
		body = bytes.NewReader(payload)
	}
	req, err := http.NewRequestWithContext(ctx, c.method, fmt.Sprintf("http://%s/%d", c.address, c.size), body)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/octet-stream")
	req.Header.Set("Authorization", "Bearer 0123456789abcdef")
	resp, err := c.http.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK || resp.ContentLength != int64(c.size) {
		return fmt.Errorf("status %s with %d bytes", resp.Status, resp.ContentLength)
	}
	_, err = io.ReadFull(resp.Body, response)
	return err
}

func (c *sidecarClient) callTCP(caller int, payload, response []byte) (err error) {
	conn := c.conns[caller]
	if conn == nil {
		if conn, err = net.Dial("tcp", c.address); err != nil {
			return err
		}
		if c.reconnects {
			defer func() { _ = conn.Close() }()
		} else {
			c.conns[caller] = conn
		}
	}
	_ = conn.SetDeadline(time.Now().Add(startLimit)) // fails only once it is closed
	written := make(chan error, 1)
	go func() { // the echo begins before a large payload has been sent
		_, err := conn.Write(payload)
		written <- err
	}()
	_, err = io.ReadFull(conn, response)
	return cmp.Or(err, <-written)
}
