package report_test

import (
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOpenCallsAreRepeatedBeforeAHostForgetsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		box := &inbox{}
		r := start(box)
		r.Open("checkout", []*donav1.OpenCalls{{Service: "checkout", Variant: "v1", Count: 3, Streaming: true}})
		for range 10 {
			before := len(box.all())
			time.Sleep(6 * time.Second)
			if fresh := box.all()[before:]; len(fresh) == 0 || len(fresh[0].Open) != 1 {
				t.Errorf("the batches of 6 s are %v", fresh)
			}
		}
		r.Open("checkout", nil)
		time.Sleep(2 * time.Second)
		ended := len(box.all())
		time.Sleep(time.Minute)
		if more := box.all()[ended:]; len(more) > 0 {
			t.Errorf("without open calls, the batches continue: %v", more)
		}
		if err := r.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
