package wire

import (
	"bytes"
	"net/http"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// Header adds the fields of a response, except Transfer-Encoding, to h, which must be
// empty. They remain valid after the next read.
func (p *Response) Header(h http.Header) { p.header(h, string(p.text), transferEncoding) }

// header adds the fields as substrings of text, which is a copy of h.text.
func (h *head) header(to http.Header, text string, omit kind) {
	substring := func(b []byte) string { return text[cap(h.text)-cap(b):][:len(b)] }
	values, lengths := make([]string, len(h.fields)), uint64(0)
	for i := range h.fields {
		f := &h.fields[i]
		if f.kind == omit || f.kind == transferEncoding {
			continue
		}
		if len(f.value) > 0 {
			values[i] = substring(f.value)
		}
		// Only a name of the same length can be a repetition, so most need no lookup.
		name, length := http.CanonicalHeaderKey(substring(f.name)), uint64(1)<<(len(f.name)%64)
		if lengths&length == 0 || to[name] == nil {
			lengths |= length
			to[name] = values[i : i+1 : i+1]
		} else {
			to[name] = append(to[name], values[i])
		}
	}
}

// AppendHeader appends the fields of h, in no particular order. It omits invalid names
// and the fields that frame a message, and replaces line breaks with spaces.
func AppendHeader(to []byte, h http.Header) []byte {
	for name, values := range h {
		if name == "Content-Length" || name == "Transfer-Encoding" || !httpguts.ValidHeaderFieldName(name) {
			continue
		}
		for _, value := range values {
			if strings.IndexByte(value, '\n') >= 0 || strings.IndexByte(value, '\r') >= 0 {
				value = strings.NewReplacer("\r", " ", "\n", " ").Replace(value)
			}
			to = append(append(append(append(to, name...), ": "...), value...), "\r\n"...)
		}
	}
	return to
}

// An idle connection keeps the storage of its requests, so these limit its memory.
const (
	maxInboundHead  = 16 << 10
	maxInboundLines = 100
)

// Inbound is reusable storage for the requests that a server reads from one connection.
type Inbound struct {
	head head
	url  url.URL
}

// ReadInbound reads the head of a request to a server into r, whose Header must be
// empty. It sets the fields that http.ReadRequest does, except Body.
//
// It accepts only a strictly valid HTTP/1.1 request of ordinary size for a path, without
// Upgrade, Expect or Trailer. For any other it returns false and leaves the request
// buffered for a more general parser. An error means that the connection failed.
func (b *Reader) ReadInbound(in *Inbound, r *http.Request) (ok bool, err error) {
	text, err := b.head(false)
	if _, invalid := err.(*Malformed); invalid || err == ErrHeadTooLong { //nolint:errorlint // head wraps neither
		return false, nil
	} else if err != nil {
		return false, err
	}
	if ok = len(text) <= maxInboundHead && bytes.Count(text, []byte("\n")) <= maxInboundLines && in.parse(text, r); !ok {
		b.r -= len(text)
	}
	in.head.text = nil // these would keep the Reader's buffer alive
	clear(in.head.fields)
	return ok, nil
}

func (in *Inbound) parse(raw []byte, r *http.Request) bool {
	h, text, end := &in.head, string(raw), bytes.IndexByte(raw, '\n')
	line, ok := strings.CutSuffix(text[:end], " HTTP/1.1\r")
	r.Method, r.RequestURI, _ = strings.Cut(line, " ")
	if !ok || !httpguts.ValidHeaderFieldName(r.Method) || r.Method == http.MethodConnect || !in.parseTarget(r) {
		return false
	}
	var err error
	h.Minor, h.text = 1, raw
	if h.fields, err = appendFields(h.fields[:0], raw[end+1:]); err != nil || h.framing(0, false) != nil {
		return false
	}
	hosts := 0
	for i := range h.fields {
		switch f := &h.fields[i]; {
		case f.kind == upgrade, f.kind == expect, is(f.name, "trailer"):
			return false
		case f.kind == host && len(f.value) > 0:
			r.Host = text[cap(raw)-cap(f.value):][:len(f.value)]
			hosts++
		case f.kind == host:
			return false
		}
	}
	h.header(r.Header, text, host)
	r.Proto, r.ProtoMajor, r.ProtoMinor, r.ContentLength, r.TransferEncoding = "HTTP/1.1", 1, 1, h.Length, nil
	if h.Length == Chunked {
		r.TransferEncoding = []string{"chunked"}
	}
	r.Close = httpguts.HeaderValuesContainsToken(r.Header["Connection"], "close")
	return hosts == 1 && httpguts.ValidHostHeader(r.Host)
}

// parseTarget sets r.URL. It allocates only for a path that may need decoding or encoding.
func (in *Inbound) parseTarget(r *http.Request) bool {
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") || strings.ContainsFunc(target, func(c rune) bool { return c <= ' ' || c == 0x7f }) {
		return false
	}
	path, query, asked := strings.Cut(target, "?")
	in.url = url.URL{Path: path, RawQuery: query, ForceQuery: asked && query == ""}
	if r.URL = &in.url; in.url.EscapedPath() == path {
		return true
	}
	var err error
	r.URL, err = url.ParseRequestURI(target)
	return err == nil
}

// Fields yields the name and value of each field that is forwarded.
func (h *head) Fields(yield func(name, value []byte) bool) {
	for i := range h.fields {
		if f := &h.fields[i]; h.forwarded(f) && !yield(f.name, f.value) {
			return
		}
	}
}
