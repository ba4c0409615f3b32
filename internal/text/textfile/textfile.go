// Package textfile decodes the text files that users supply, so that every program
// accepts the same encodings and line endings. Errors never include the contents.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

var errUTF16 = errors.New("is truncated or invalid UTF-16; save it as UTF-8")

// Decode converts UTF-8 or UTF-16 to UTF-8 with LF line endings and no byte order mark.
// Invalid UTF-8 is left in place, so that a parser can reject only the affected line.
// Put the file's name in front of the error.
func Decode(data []byte) ([]byte, error) {
	if bytes.HasPrefix(data, []byte("\xff\xfe\x00\x00")) || bytes.HasPrefix(data, []byte("\x00\x00\xfe\xff")) {
		return nil, errors.New("is UTF-32; save it as UTF-8")
	}
	if order := utf16Order(data); order != nil {
		var err error
		if data, err = fromUTF16(data, order); err != nil {
			return nil, err
		}
	}
	data = bytes.TrimLeft(data, "\ufeff")
	if bytes.IndexByte(data, '\r') >= 0 {
		data = bytes.ReplaceAll(bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	return data, nil
}

// maxBytes is far more than any key, token or certificate bundle needs.
const maxBytes = 16 << 20

// ReadRaw is os.ReadFile for a file or pipe of at most 16 MiB.
func ReadRaw(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxBytes+1))
	if len(data) > maxBytes {
		return nil, fmt.Errorf("%s is too large: it must be at most %d MiB", path, maxBytes>>20)
	}
	return data, err
}

// Read returns the decoded contents of a file of at most 16 MiB. Errors include the path.
func Read(path string) ([]byte, error) {
	data, err := ReadRaw(path)
	if err != nil {
		return nil, err
	}
	if data, err = Decode(data); err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return data, nil
}

// utf16Order detects UTF-16 by its byte order mark or by two leading Latin-1 characters.
func utf16Order(b []byte) binary.ByteOrder {
	switch {
	case bytes.HasPrefix(b, []byte("\xff\xfe")), len(b) >= 4 && b[0] != 0 && b[1] == 0 && b[2] != 0 && b[3] == 0:
		return binary.LittleEndian
	case bytes.HasPrefix(b, []byte("\xfe\xff")), len(b) >= 4 && b[0] == 0 && b[1] != 0 && b[2] == 0 && b[3] != 0:
		return binary.BigEndian
	}
	return nil
}

// fromUTF16 fails where a lenient decoder would put U+FFFD into a password.
func fromUTF16(data []byte, order binary.ByteOrder) ([]byte, error) {
	if len(data)%2 != 0 {
		return nil, errUTF16
	}
	out := make([]byte, 0, len(data)/2)
	for ; len(data) > 0; data = data[2:] {
		r := rune(order.Uint16(data))
		if utf16.IsSurrogate(r) {
			if data = data[2:]; len(data) == 0 {
				return nil, errUTF16
			}
			if r = utf16.DecodeRune(r, rune(order.Uint16(data))); r == utf8.RuneError {
				return nil, errUTF16
			}
		}
		out = utf8.AppendRune(out, r)
	}
	return out, nil
}

// IsSpace reports whether r is whitespace or one of the invisible characters that come
// with pasted text and concatenated files.
func IsSpace(r rune) bool {
	return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' || r == '\u200e' || r == '\u200f' || r == '\u2060'
}

// Trim removes leading and trailing characters for which IsSpace is true.
func Trim(s string) string { return strings.TrimFunc(s, IsSpace) }

// StripComment trims a line and removes its comment, which starts with a # at the start
// of the line or after whitespace. A # inside a word may be part of a password.
func StripComment(line string) string {
	previous := ' '
	for i, r := range line {
		if r == '#' && IsSpace(previous) {
			return Trim(line[:i])
		}
		previous = r
	}
	return Trim(line)
}

// TrimBlankLines removes the final line break and any blank lines after it. It keeps the
// whitespace of the last line, which may be part of a password.
func TrimBlankLines(s string) string {
	end := len(strings.TrimRightFunc(s, IsSpace))
	if i := strings.IndexAny(s[end:], "\r\n"); i >= 0 {
		return s[:end+i]
	}
	return s
}
