package testrun

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
)

// limitedTokens rejects what makes encoding/xml use many times a document's size in memory, also inside
// the elements that are skipped or decoded whole.
type limitedTokens struct {
	text    []byte
	decoder *xml.Decoder
	depth   int
}

// newLimitedDecoder reads UTF-8, whatever the text declares.
func newLimitedDecoder(text []byte) *xml.Decoder {
	decoder := xml.NewDecoder(bytes.NewReader(text))
	decoder.CharsetReader = func(_ string, decoded io.Reader) (io.Reader, error) { return decoded, nil }
	return xml.NewTokenDecoder(&limitedTokens{text: text, decoder: decoder})
}

func (l *limitedTokens) Token() (xml.Token, error) {
	// The decoder stores all attributes before it returns their element.
	if countAttributes(l.text[l.decoder.InputOffset():]) > releasetests.MaxAttributes {
		return nil, fmt.Errorf("%w of %d attributes of one element", errTooLarge, releasetests.MaxAttributes)
	}
	token, err := l.decoder.Token()
	switch token.(type) {
	case xml.StartElement:
		l.depth++
	case xml.EndElement:
		l.depth--
	}
	if l.depth > releasetests.MaxNesting {
		return nil, fmt.Errorf("%w of %d nested elements", errTooLarge, releasetests.MaxNesting)
	}
	return token, err
}

// countAttributes returns 0 unless a text begins with a tag.
func countAttributes(text []byte) (count int) {
	if !bytes.HasPrefix(text, []byte("<")) || bytes.HasPrefix(text, []byte("<!")) {
		return 0
	}
	for {
		at := bytes.IndexAny(text, `"'>`)
		if at < 0 || text[at] == '>' {
			return count
		}
		_, text, _ = bytes.Cut(text[at+1:], text[at:at+1])
		count++
	}
}
