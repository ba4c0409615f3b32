package checkoutput

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// maxNesting limits the objects and arrays of JSON that is indented, which multiplies its size.
const maxNesting = 1000

// Excerpt returns the first and the last lines of evidence in any format. It indents JSON, and
// describes binary data.
func Excerpt(evidence []byte) []string {
	if isBinary(evidence) {
		const format = "[%d bytes of binary data (%s); to save them, use dona attest fetch --evidence]"
		return []string{fmt.Sprintf(format, len(evidence), http.DetectContentType(evidence))}
	}
	text := string(evidence)
	var indented bytes.Buffer
	nesting := bytes.Count(evidence, []byte("[")) + bytes.Count(evidence, []byte("{"))
	if nesting <= maxNesting && json.Indent(&indented, evidence, "", "  ") == nil {
		text = indented.String()
	}
	if strings.TrimSpace(text) == "" {
		return nil
	}
	lines := strings.Split(strings.Trim(text, lineEnds), "\n")
	if len(lines) <= tailLines {
		return lines
	}
	return slices.Concat(lines[:tailLines/2], []string{omitted}, lines[len(lines)-tailLines/2:])
}

// isBinary tolerates some invalid UTF-8, as in text that is Latin-1 or was cut at a size limit.
func isBinary(data []byte) bool {
	invalid := len(data) - len(bytes.ToValidUTF8(data, nil))
	return bytes.IndexByte(data, 0) >= 0 || invalid > len(data)/10
}
