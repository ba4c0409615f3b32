package textfile

import (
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
		unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
	} {
		data, _ := e.NewEncoder().Bytes([]byte("aé \r\n😀\rb\n"))
		if got, err := Decode(data); string(got) != "aé \n😀\nb\n" {
			t.Errorf("%v: %q, %v", e, got, err)
		}
	}
	for _, data := range []string{"\xff\xfea", "\xff\xfe\x3d\xd8", "\xff\xfe\x3d\xd8a\x00", "\xff\xfe\x00\x00a\x00\x00\x00"} {
		if got, err := Decode([]byte(data)); err == nil {
			t.Errorf("%q is accepted as %q", data, got)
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
	if err := os.WriteFile(name, []byte("text"), 0o600); err != nil {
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
