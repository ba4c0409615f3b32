package proxy

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// pipeConn is a connection that works with a fake clock.
type pipeConn struct{ net.Conn }

func (c pipeConn) SetReadTimeout(d time.Duration) { _ = c.SetReadDeadline(time.Now().Add(d)) } // fails only once closed
func (pipeConn) OnHangup(func())                  {}
func (pipeConn) HungUp() bool                     { return false }
func (pipeConn) CloseWrite() error                { return nil }

func TestHTTP1TimeLimits(t *testing.T) {
	const get = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
	const pause = 700 * time.Millisecond
	for name, c := range map[string]struct {
		request string // is answered first
		drain   bool
		trickle string // is then sent one byte after each pause
		want    time.Duration
	}{
		"silent":              {want: headerTimeout},
		"slow first head":     {trickle: get, want: headerTimeout},
		"slow second head":    {request: get, trickle: get, want: pause + headerTimeout},
		"idle":                {request: get, want: idleTimeout},
		"unwanted body":       {request: "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\n", trickle: get, want: lingerTimeout},
		"silent in shutdown":  {drain: true, want: headerTimeout},
		"idle in shutdown":    {request: get, drain: true, want: shutdownGrace},
		"started in shutdown": {request: get, drain: true, trickle: get, want: pause + headerTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				draining, drain := context.WithCancel(t.Context())
				defer drain()
				l := &listener{server: &Server{config: Config{ClientTimeout: time.Hour}}, handler: http.NotFoundHandler(), running: t.Context(), draining: draining}
				client, server := net.Pipe()
				go serveHTTP1(l, pipeConn{server}, pipeConn{server})
				start, responses := time.Now(), bufio.NewReader(client)
				if c.request != "" {
					_, _ = io.WriteString(client, c.request) // a failure shows below
					resp, err := http.ReadResponse(responses, nil)
					if err != nil || resp.Body.Close() != nil {
						t.Fatal(resp, err)
					}
				}
				if synctest.Wait(); c.drain {
					drain()
				}
				go func() {
					for _, b := range []byte(c.trickle) {
						select {
						case <-time.After(pause):
							_, _ = client.Write([]byte{b}) // fails once the limit is reached
						case <-t.Context().Done():
						}
					}
				}()
				if rest, err := io.ReadAll(responses); len(rest) > 0 || err != nil || time.Since(start) != c.want {
					t.Errorf("closed after %v with %q, %v; want %v", time.Since(start), rest, err, c.want)
				}
			})
		})
	}
}
