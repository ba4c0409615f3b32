package textfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

func TestDecode(t *testing.T) {
	for _, e := range []encoding.Encoding{
		unicode.UTF8, unicode.UTF8BOM,
		unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		data, _ := e.NewEncoder().Bytes([]byte("aé \r\n😀\rb\n"))
		if got, err := Decode(data); string(got) != "aé \n😀\nb\n" {
			t.Errorf("%v: %q, %v", e, got, err)
		}
	}
}

func TestDecodeDropsTheMarksOfConcatenatedFiles(t *testing.T) {
	if got, err := Decode([]byte("\ufeffa: 1\r\n\ufeff---\r\nb: \ufeff2")); string(got) != "a: 1\n---\nb: \ufeff2" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestDecodeNamesTheLineAndTheEncoding(t *testing.T) {
	for name, c := range map[string]struct{ data, line string }{
		"truncated UTF-16":           {"\xff\xfea", "line 1 "},
		"a surrogate at the end":     {"\xff\xfe\x3d\xd8", "line 1 "},
		"a lone surrogate":           {"\xff\xfe\n\x00\x3d\xd8a\x00", "line 2 "},
		"UTF-32":                     {"\xff\xfe\x00\x00a\x00\x00\x00", "line 1 "},
		"UTF-16LE without a mark":    {"a\x00b\x00", "line 1 "},
		"UTF-16BE without a mark":    {"\x00a\x00b", "line 1 "},
		"Latin-1":                    {"a\r\nb\rs3cr\xe9t", "line 3 "},
		"Latin-1 after a UTF-8 mark": {"\ufeffs3cr\xe9t", "line 1 "},
		"an earlier lossy decoding":  {"a\ns3cr\ufffdt", "line 2 "},
	} {
		got, err := Decode([]byte(c.data))
		if got != nil || !errors.Is(err, ErrEncoding) || err.Error() != c.line+ErrEncoding.Error() {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestTrimmingKeepsPasswords(t *testing.T) {
	if got := StripComment("\u00a0a#b\u00a0# c"); got != "a#b" {
		t.Errorf("StripComment: %q", got)
	}
	if got := TrimBlankLines(" a \r\n \n"); got != " a " {
		t.Errorf("TrimBlankLines: %q", got)
	}
}

func TestReadIsBounded(t *testing.T) {
	name := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(name, []byte(strings.Repeat("a", maxBytes)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, size := range []int64{maxBytes, maxBytes + 1, 2 << 30} {
		if err := os.Truncate(name, size); err != nil {
			t.Fatal(err)
		}
		data, err := Read(name)
		if size == maxBytes && len(data) != maxBytes || size > maxBytes && (err == nil || !strings.Contains(err.Error(), "at most 16 MiB")) {
			t.Errorf("%d bytes: read %d, %v", size, len(data), err)
		}
	}
}
