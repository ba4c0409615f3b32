package dona_test

import (
	"errors"
	"testing"

	"github.com/dodona-project/dodona/internal/client"
)

func TestEndpointWithTestsAvoidsHostsThatIgnoreThem(t *testing.T) {
	first, second := startHost(t), startHost(t)
	e := own
	e.HasTests = true
	r := register(t, dial(t, first.address+","+second.address), e)
	if err := r.Wait(t.Context()); !errors.Is(err, client.ErrTestsUnsupported) {
		t.Errorf("got %v", err)
	}
	if look(first, func() int { return len(first.beats) })+look(second, func() int { return len(second.beats) }) > 0 {
		t.Error("a host got the endpoint")
	}
}
