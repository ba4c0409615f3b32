package wire

import "strconv"

// Response is the head of a response. Its zero value is ready to be read into, again and
// again. Slices in it live until the Reader's next read.
type Response struct {
	head
	Status int
	reason []byte

	ProxyID string // sent by Append as ProxyIDHeader, unless empty
}

// ReadResponse reads the next head, of a response to a request with this method. Errors
// are as with ReadRequest. A rejected head stays buffered, for a more lenient parser.
func (b *Reader) ReadResponse(p *Response, method string) error {
	text, err := b.head(true)
	if err != nil {
		return err
	}
	if !b.bareLF && p.parse(text, method) == nil {
		return nil
	}
	if err = p.parse(repairHead(text), method); err != nil {
		b.r -= len(text)
	}
	p.close = true // an intermediary may have framed the original differently
	return err
}

func (p *Response) parse(text []byte, method string) error {
	fields := p.fields[:0]
	*p = Response{head: head{text: text, fields: fields, named: p.named[:0]}}
	end := 0
	for text[end] != '\r' {
		end++ // there is one: head has looked
	}
	line := text[:end]
	if len(line) < 12 || line[8] != ' ' || len(line) > 12 && line[12] != ' ' {
		return malformed("malformed status line: %.40q", line)
	}
	var ok bool
	if p.Minor, ok = version(line[:8]); !ok {
		return malformed("the response is not HTTP/1.0 or HTTP/1.1: %.40q", line)
	}
	status, ok := decimal(line[9:12])
	if !ok || status < 100 {
		return malformed("response status must have three digits: %.40q", line)
	}
	p.Status = int(status)
	if len(line) > 13 {
		p.reason = line[13:]
	}
	for _, c := range p.reason {
		if c < ' ' && c != '\t' || c == 0x7f {
			return malformed("status line contains control character %#02x", c)
		}
	}
	if text[end+1] != '\n' {
		return malformed("bare CR in header section")
	}
	var err error
	if p.fields, err = appendFields(fields, text[end+2:]); err != nil {
		return err
	}
	if err := p.connections(); err != nil {
		return err
	}
	if err := p.framing(UntilClose, true); err != nil {
		return err
	}
	if method == "HEAD" || p.Informational() || status == 204 || status == 304 {
		p.Length = 0
	}
	return nil
}

// Informational reports whether another response follows to the same request.
func (p *Response) Informational() bool { return p.Status >= 100 && p.Status < 200 }

// Persistent reports whether the connection may be used for another request after this
// response and its body.
func (p *Response) Persistent() bool { return p.head.Persistent() && p.Length != UntilClose }

// Append appends the head as it is sent to a client of HTTP/1.minor: without what
// was between the server and us, and framed as Copy will send the body. last says that
// the connection closes after it, as it has to where Length is UntilClose, and for a
// client of HTTP/1.0 where it is Chunked.
func (p *Response) Append(to []byte, minor int, last bool) []byte {
	to = append(to, "HTTP/1.1 "...)
	to = append(strconv.AppendInt(to, int64(p.Status), 10), ' ')
	to = append(append(to, p.reason...), "\r\n"...)
	sized := false
	for i := range p.fields {
		f := &p.fields[i]
		switch {
		case p.forwarded(f):
			to = appendField(to, f)
		case f.kind == contentLength && !sized && p.Length >= 0 && !p.Informational() && p.Status != 204:
			to, sized = appendField(to, f), true // the length also of a body that HEAD leaves out
		}
	}
	if p.Length == Chunked && minor >= 1 {
		to = append(to, "Transfer-Encoding: chunked\r\n"...)
	}
	to = AppendProxyID(to, p.ProxyID)
	switch {
	case p.WebSocket():
		to = append(to, webSocketUpgrade...)
	case p.Informational():
	case last:
		to = append(to, "Connection: close\r\n"...)
	case minor == 0:
		to = append(to, "Connection: keep-alive\r\n"...)
	}
	return append(to, "\r\n"...)
}

// WebSocket reports whether the response switches to the WebSocket protocol.
func (p *Response) WebSocket() bool { return p.Status == 101 && p.namesWebSocket() }

// ProxyIDHeader names the proxy that served a request. Received copies are removed.
const ProxyIDHeader = "Dodona-Proxy-Id"

// AppendProxyID appends a ProxyIDHeader line, unless id is empty.
func AppendProxyID(to []byte, id string) []byte {
	if id == "" {
		return to
	}
	to = append(to, ProxyIDHeader+": "...)
	for _, c := range []byte(id) {
		if c <= ' ' || c > '~' {
			c = '?'
		}
		to = append(to, c)
	}
	return append(to, "\r\n"...)
}
