package inspect

import (
	"bytes"
	"compress/gzip"
	"errors"
	"net/http"
	"slices"
	"testing"
)

func TestPreferGzip(t *testing.T) {
	for accepted, want := range map[string]string{
		"gzip, deflate, br, zstd": "gzip", "br;q=1.0, GZIP; q=0.5": "gzip", "br, gzip;q=0": "br, gzip;q=0", "br": "br", "": "",
	} {
		header := http.Header{"Accept-Encoding": {accepted}}
		PreferGzip(header)
		if got := header.Get("Accept-Encoding"); got != want {
			t.Errorf("%q became %q, want %q", accepted, got, want)
		}
	}
}

func TestBodyStaysWithinItsLimit(t *testing.T) {
	for _, size := range []int{10, MaxPrefix, 32 << 20} {
		plain := bytes.Repeat([]byte("["), size)
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, err := w.Write(plain)
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		for encoding, body := range map[string][]byte{"": plain, "gzip": compressed.Bytes()} {
			var b Body
			b.Begin(&http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}, "Content-Encoding": {encoding}}})
			for part := range slices.Chunk(body, 5000) {
				b.Add(part)
			}
			held := len(b.prefix)
			prefix, whole := b.Take()
			if held > MaxPrefix || len(prefix) != min(size, MaxPrefix) || whole != (size < MaxPrefix) {
				t.Errorf("%d bytes in %q: held %d, decoded %d, whole %t", size, encoding, held, len(prefix), whole)
			}
		}
	}
}
