package link_test

import (
	"crypto/tls"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/client/link"
)

func TestReadyReportsTheTLSError(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	conn, err := link.New(server.Listener.Addr().String(), link.Options{Credentials: credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS13})})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, attempt := range []string{"first", "second"} {
		if err := link.Ready(t.Context(), conn, false); !errors.Is(err, link.ErrAway) || !strings.Contains(err.Error(), "x509") {
			t.Errorf("%s attempt: %v", attempt, err)
		}
	}
}
