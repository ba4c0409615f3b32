package access

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestTokensOutlastAStoreClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead time.Duration
		s := embedded.OpenMemory(embedded.Options{Clock: func() time.Time { return time.Now().Add(ahead) }})
		defer func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}()
		tokens := NewTokens(s, audit.New("example.org"))
		create := func() string {
			reply, err := tokens.Create(t.Context(), "admin", &donav1.CreateApiTokenRequest{Name: "ci", Role: Admin, TtlSeconds: 3600})
			if err != nil {
				t.Fatal(err)
			}
			return reply.Token
		}
		older := create()
		ahead = 2 * 365 * 24 * time.Hour
		newer := create()
		for _, want := range []error{nil, ErrInvalidToken} {
			for _, token := range []string{older, newer} {
				if _, err := tokens.Verify(t.Context(), token, func() error { return nil }); !errors.Is(err, want) {
					t.Errorf("got %v, want %v", err, want)
				}
			}
			listed, err := tokens.List(t.Context())
			if err != nil || (len(listed) == 2) != (want == nil) {
				t.Errorf("listed %v, %v", listed, err)
			}
			time.Sleep(time.Hour)
		}
	})
}
