package proxy

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestRestOfARejectedUploadIsRead(t *testing.T) {
	body, client := io.Pipe()
	u := &upload{body: body, control: http.NewResponseController(httptest.NewRecorder())}
	_ = u.Close() // as the transport does after an early response
	u.detach()
	go u.discard(true)
	if _, err := client.Write(make([]byte, 1<<20)); errors.Join(err, client.Close()) != nil {
		t.Errorf("the client's upload was cut: %v", err)
	}
}
