package worker_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestLeaveDuringOutage(t *testing.T) {
	failFor := func(outage time.Duration) func(*deployment) {
		return func(d *deployment) {
			end := time.Now().Add(outage)
			d.with(func() {
				d.fail = func(string) error {
					if time.Now().Before(end) {
						return status.Error(codes.Unavailable, "store unavailable")
					}
					return nil
				}
			})
		}
	}
	for _, c := range []struct {
		name   string
		outage func(*deployment)
		want   string // part of the error
		limit  time.Duration
	}{
		{"one host down", func(d *deployment) { d.down(hostA) }, "", 3 * time.Second},
		{"all hosts down", func(d *deployment) { d.down(hostA); d.down(hostB) }, "no host is available", 3 * time.Second},
		{"short store outage", failFor(6 * time.Second), "", 7500 * time.Millisecond},
		{"long store outage", failFor(time.Hour), "no host accepted a report", 16 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := deploy(t, hostA, hostB)
				d.give([]*controlplanev1.Routing{routing("all", "eu")}, proxies("eu", 2))
				w := d.start(t, nil)
				after(t, time.Second, "the first snapshot", func() bool { return d.ackedVersion() == 1 })
				c.outage(d)
				began := time.Now()
				err := w.Leave(t.Context())
				if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
					t.Errorf("got error %v, want %q", err, c.want)
				}
				if took := time.Since(began); took > c.limit {
					t.Errorf("took %v of virtual time, want at most %v", took, c.limit)
				}
			})
		})
	}
}
