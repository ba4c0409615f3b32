package hop

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"path"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// maxEncodedHead limits how much of a compressed body is read for its first bytes.
const maxEncodedHead = 64 << 10

// runsAsScript reports whether a response with the media type of HTML is a script that a browser
// runs. Frameworks give generated scripts that type by default. The body remains complete.
func runsAsScript(req *http.Request, resp *http.Response) bool {
	isSuspect := path.Ext(req.URL.Path) == ".js" && resp.StatusCode == http.StatusOK && reqkind.IsHTML(resp)
	if !isSuspect || !reqkind.IsRead(req) {
		return false
	}
	// A classic script with the crossorigin attribute is requested just like a module, so the
	// more lenient rule applies to both.
	head, readable := peekBody(resp)
	return readable && classify.AssetProblem(classify.Script, resp.Header, head) == ""
}

// peekBody returns the first decoded bytes of a body, and puts back what it has read.
func peekBody(resp *http.Response) (head []byte, readable bool) {
	if resp.Body == http.NoBody {
		return nil, resp.ContentLength == 0 // otherwise, it is the response to HEAD
	}
	body := &peekedBody{ReadCloser: resp.Body, peeking: true}
	resp.Body = body
	defer func() { body.peeking = false }()
	decoded := io.LimitReader(body, maxEncodedHead)
	switch resp.Header.Get("Content-Encoding") {
	case "", "identity":
	case "gzip":
		unzipped, err := gzip.NewReader(decoded)
		if err != nil {
			return nil, false
		}
		decoded = unzipped
	default:
		return nil, false
	}
	head, err := io.ReadAll(io.LimitReader(decoded, classify.AssetHead))
	return head, err == nil
}

// peekedBody repeats the data and the error that were read while peeking was true.
type peekedBody struct {
	io.ReadCloser
	peeking bool
	data    bytes.Buffer
	err     error
}

func (b *peekedBody) Read(p []byte) (n int, _ error) {
	if !b.peeking && b.data.Len() > 0 {
		return b.data.Read(p)
	}
	if b.err == nil {
		n, b.err = b.ReadCloser.Read(p)
	}
	if b.peeking {
		b.data.Write(p[:n])
	}
	return n, b.err
}
