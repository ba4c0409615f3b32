package wire

import (
	"bytes"
	"slices"
)

// repairHead rewrites a response head that has only one reasonable reading into strict
// syntax. Anything else is left for the parser to reject.
func repairHead(text []byte) []byte {
	var lines [][]byte
	for line := range bytes.Lines(text) {
		line = bytes.TrimSuffix(line[:len(line)-1], []byte("\r"))
		switch last := len(lines) - 1; {
		case len(line) == 0:
		case last < 0 || line[0] != ' ' && line[0] != '\t':
			lines = append(lines, slices.Clip(line))
		case last > 0: // folded; directly after the status line it is dropped
			lines[last] = append(append(lines[last], ' '), bytes.TrimLeft(line, " \t")...)
		}
	}
	out := make([]byte, 0, len(text)+len(lines)+1)
	for i, line := range lines {
		if i > 0 {
			line = repairField(line)
		}
		if line != nil {
			out = append(append(out, line...), "\r\n"...)
		}
	}
	return append(out, "\r\n"...)
}

// repairField removes whitespace before the colon and repetitions of one Content-Length.
// It returns nil for a line without a valid name.
func repairField(line []byte) []byte {
	name, value, colon := bytes.Cut(line, []byte(":"))
	name = bytes.TrimRight(name, " \t")
	switch {
	case slices.ContainsFunc(line, func(c byte) bool { return c < ' ' && c != '\t' }):
		return line // other parsers may take a control character for a separator
	case !colon || len(name) == 0 || slices.ContainsFunc(name, func(c byte) bool { return !isToken(c) }):
		return nil
	case kindOf(name) == contentLength:
		var lengths [][]byte
		elements(value, func(one []byte) { lengths = append(lengths, one) })
		if lengths = slices.CompactFunc(lengths, bytes.Equal); len(lengths) == 1 {
			value = lengths[0]
		}
	}
	return slices.Concat(name, []byte(":"), value)
}
