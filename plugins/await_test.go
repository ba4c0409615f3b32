package plugins

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitEndsWhenAStartingPluginIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, err := New(Options{})
		if err != nil {
			t.Fatal(err)
		}
		s := newSupervisor(h, ID{KindProbe, "p"}, File{}, nil)
		h.add(s)
		h.started.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		result := make(chan error)
		go func() { result <- h.Await(ctx, KindProbe, "p") }()
		synctest.Wait()
		s.uninstall()
		if err := <-result; !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
	})
}
