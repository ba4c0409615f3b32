package yamldoc

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strconv"
)

var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// jsonEscape matches a surrogate pair, or the start of any other escape.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|\\.`)

// fromJSON rewrites the two JSON escapes that the YAML parser rejects: \/ (written by
// PHP) and surrogate pairs (Python). Padding keeps the positions. Other text is unchanged.
func fromJSON(text []byte) []byte {
	if bytes.IndexByte(text, '\\') < 0 || !json.Valid(text) {
		return text
	}
	return jsonString.ReplaceAllFunc(text, func(quoted []byte) []byte {
		out := jsonEscape.ReplaceAllFunc(quoted, func(escape []byte) []byte {
			var s string
			if len(escape) == 2 && escape[1] != '/' || json.Unmarshal([]byte(`"`+string(escape)+`"`), &s) != nil {
				return escape
			}
			s = strconv.QuoteToASCII(s)
			return []byte(s[1 : len(s)-1])
		})
		return append(out, bytes.Repeat([]byte(" "), len(quoted)-len(out))...)
	})
}
