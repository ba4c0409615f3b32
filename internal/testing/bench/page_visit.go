package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
)

// pageVisit loads the page as a browser with an empty cache does, on a new HTTP/2 connection.
type pageVisit struct {
	address   string
	encodings string
	slowLink  bool
	want      map[string][]byte // if set, the bodies are decoded and compared
}

// load returns the size of the encoded bodies.
func (v pageVisit) load() (int64, error) {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{
			InsecureSkipVerify: true,                      // the stage's own certificate
			CurvePreferences:   []tls.CurveID{tls.X25519}, // which every peer supports
		},
		ForceAttemptHTTP2: true,
		HTTP2:             &http.HTTP2Config{MaxReadFrameSize: 16 << 10}, // as in browsers
	}
	if v.slowLink {
		transport.DialContext = dialSlowLink
	}
	conn, err := transport.NewClientConn(context.Background(), "https", v.address)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()
	jar, err := cookiejar.New(nil)
	if err != nil {
		return 0, err
	}
	client := &http.Client{Transport: conn, Jar: jar, Timeout: startLimit}
	var size atomic.Int64
	for _, names := range pageSteps {
		err := spread(len(names), 0, func(i int) error {
			body, err := v.fetch(client, names[i])
			size.Add(int64(len(body)))
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return size.Load(), nil
}

func (v pageVisit) fetch(client *http.Client, name string) ([]byte, error) {
	req, err := http.NewRequest(http.MethodGet, "https://"+v.address+"/"+name, nil)
	if err != nil {
		return nil, err
	}
	for _, header := range browserHeaders {
		key, value, _ := strings.Cut(header, ": ")
		req.Header.Set(key, value)
	}
	req.Header.Set("Accept-Encoding", v.encodings)
	if !strings.HasSuffix(name, ".html") {
		req.Header.Set("Accept", "*/*")
		req.Header.Set("Sec-Fetch-Mode", "cors")
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK || resp.ProtoMajor != 2 {
		return nil, fmt.Errorf("%s: %s %s", req.URL, resp.Proto, resp.Status)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil || v.want == nil {
		return body, err
	}
	decoded, err := decodeBody(resp.Header.Get("Content-Encoding"), body)
	if err == nil && !bytes.Equal(decoded, v.want[name]) {
		err = fmt.Errorf("%s differs from the origin's file", req.URL)
	}
	return body, err
}

func decodeBody(encoding string, body []byte) ([]byte, error) {
	switch encoding {
	case "zstd":
		return zstd.DecodeTo(nil, body)
	case "gzip":
		decoder, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		return io.ReadAll(decoder)
	}
	return body, nil
}

const (
	linkTimePerByte = 8 * time.Second / 10_000_000
	linkPacketSize  = 1460
	linkQueue       = 4096 // packets; more than a page
)

// slowLink delivers the server's bytes at 10 Mbit/s. It schedules them on arrival, so the
// delays of late timers do not add up.
type slowLink struct {
	net.Conn
	packets chan linkPacket
	unread  []byte
}

type linkPacket struct {
	data []byte
	due  time.Time
}

func dialSlowLink(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	link := &slowLink{Conn: conn, packets: make(chan linkPacket, linkQueue)}
	go link.schedule()
	return link, nil
}

func (l *slowLink) schedule() {
	defer close(l.packets)
	var due time.Time
	for {
		data := make([]byte, linkPacketSize)
		n, err := l.Conn.Read(data)
		if err != nil {
			return
		}
		if now := time.Now(); now.After(due) {
			due = now
		}
		due = due.Add(time.Duration(n) * linkTimePerByte)
		l.packets <- linkPacket{data[:n], due}
	}
}

func (l *slowLink) Read(p []byte) (int, error) {
	if len(l.unread) == 0 {
		packet, open := <-l.packets
		if !open {
			return 0, io.EOF
		}
		time.Sleep(time.Until(packet.due))
		l.unread = packet.data
	}
	n := copy(p, l.unread)
	l.unread = l.unread[n:]
	return n, nil
}
