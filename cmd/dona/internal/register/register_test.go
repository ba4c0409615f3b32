package register

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestOnlyLastingRejectionsStopTheApplication(t *testing.T) {
	for _, c := range []struct {
		code    codes.Code
		message string
		want    bool
	}{
		{codes.Unauthenticated, "the client certificate has expired; reconnect with a new one", false},
		{codes.Unavailable, "the store is unavailable", false},
		{codes.Unauthenticated, "the client certificate has been revoked", true},
		{codes.PermissionDenied, "this identity may not call this method", true},
	} {
		if got := permanent(fmt.Errorf("register: %w", status.Error(c.code, c.message))); got != c.want {
			t.Errorf("%s: permanent is %t", c.message, got)
		}
	}
}
