package session_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLeasesOutlastAConnectionBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := openStore(t)
		before := newRig(t, st)
		before.registerMany(20)
		before.stop()
		r := newRig(t, st)
		defer r.stop()
		backlog := func(d time.Duration) {
			for range d / time.Second {
				r.reg.AwaitReconnects()
				time.Sleep(time.Second)
			}
		}
		r.register("silent")
		backlog(2 * time.Minute)
		time.Sleep(30 * time.Second)
		r.want(20, "soon after a backlog, without the endpoint that fell silent on its stream")
		backlog(4 * time.Minute)
		r.want(0, "in a backlog that does not end")
	})
}
