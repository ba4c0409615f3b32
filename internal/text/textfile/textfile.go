// Package textfile decodes the text files that users supply, so that every program
// accepts the same encodings and line endings. Errors never include the contents.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	xunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrEncoding describes text that Check rejects. Put its subject, such as "line 3", in front.
var ErrEncoding = errors.New("is not UTF-8 text (it has a NUL, an invalid byte or U+FFFD); save it as UTF-8, or as UTF-16 with a byte order mark")

// Decode is DecodeUnchecked for text that is unusable if one line is. It reports the first line
// that Check rejects. Put the file's name in front of the error.
func Decode(data []byte) ([]byte, error) {
	text := DecodeUnchecked(data)
	if err := CheckLines(text); err != nil {
		return nil, err
	}
	return text, nil
}

// CheckLines reports the first line of decoded text that Check rejects.
func CheckLines(text []byte) error {
	if i := bytes.IndexFunc(text, IsUndecoded); i >= 0 {
		return fmt.Errorf("line %d %w", 1+bytes.Count(text[:i], []byte("\n")), ErrEncoding)
	}
	return nil
}

// DecodeUnchecked converts UTF-8, or UTF-16 with a byte order mark, to UTF-8 with LF line endings
// and no mark. It keeps invalid UTF-8 and replaces invalid UTF-16 with U+FFFD, so a reader of
// files must Check each line.
func DecodeUnchecked(data []byte) []byte {
	text, _, _ := transform.Bytes(xunicode.BOMOverride(transform.Nop), data) // these decoders do not fail
	text = bytes.TrimLeft(text, "\ufeff")
	if bytes.IndexByte(text, '\r') >= 0 {
		text = bytes.ReplaceAll(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n")) // the marks of concatenated files
}

// IsUndecoded reports whether r shows that text was saved in another encoding. Using such text
// could change a password.
func IsUndecoded(r rune) bool { return r == 0 || r == utf8.RuneError }

// Check returns ErrEncoding if a line has a NUL, invalid UTF-8 or a replacement character.
func Check(line string) error {
	if strings.ContainsFunc(line, IsUndecoded) {
		return ErrEncoding
	}
	return nil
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

// ReadPEM is Read without the check of the encoding. The blocks of a PEM file are base64, so they cannot
// change unnoticed, and tools write names in any encoding between them.
func ReadPEM(path string) ([]byte, error) {
	data, err := ReadRaw(path)
	return DecodeUnchecked(data), err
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
