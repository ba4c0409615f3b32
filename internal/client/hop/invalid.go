package hop

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
)

// invalidRequestErrors start the errors with which net/http rejects a request. They
// have no exported types.
var invalidRequestErrors = []string{
	"invalid header field", "invalid trailer field", "invalid Trailer key", "invalid method", "invalid Host header",
	"invalid HTTP header", "invalid HTTP trailer", "invalid request :path", "invalid Upgrade request header",
	"invalid Connection request header", "invalid Transfer-Encoding request header", "invalid :protocol",
	"unsupported protocol scheme", "nil Request.", "ContentLength=", "Request.ContentLength=", "idna: ",
	"can't write control character", "request header list larger", "request body larger",
}

func invalidRequest(err error) bool {
	text := err.Error()
	for _, prefix := range []string{"net/http: HTTP/1.x transport connection broken: ", "net/http: ", "http: ", "http2: "} {
		text = strings.TrimPrefix(text, prefix)
	}
	return slices.ContainsFunc(invalidRequestErrors, func(start string) bool { return strings.HasPrefix(text, start) })
}

// rootCause returns the request's own error if err only reports that the transport closed the
// connection, and otherwise err. When net/http cannot write an invalid request, it closes the
// connection and returns either the write error or the read error that follows, at random.
// Writing the request again, to io.Discard, recovers the first.
func (a *attempt) rootCause(err error) error {
	if !errors.Is(err, net.ErrClosed) && !errors.Is(err, io.ErrClosedPipe) {
		return err
	}
	req := a.Req.WithContext(context.Background()) // without the caller's trace hooks
	if a.upload != nil {
		// A stream cannot be read again, so upload checks its length. Once reading has
		// begun, the caller may be writing to the trailer.
		req.Body, req.ContentLength, req.Trailer = io.NopCloser(strings.NewReader("")), -1, nil
		if a.upload.unread() && a.Req.ContentLength <= 0 {
			req.Trailer = a.Req.Trailer
		}
	} else if arrived, ok := a.out.Body.(*ArrivedBody); ok {
		req.Body = NewArrivedBody(arrived.data)
	} else if reqkind.HasBody(req) {
		body, bodyErr := req.GetBody()
		if bodyErr != nil {
			return err
		}
		req.Body = body
	}
	if writeErr := req.Write(io.Discard); writeErr != nil && invalidRequest(writeErr) {
		return writeErr
	}
	return err
}
