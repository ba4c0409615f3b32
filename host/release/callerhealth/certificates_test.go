package callerhealth

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/internal/alarm"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestCertificateAlarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := NewTracker(nil, "host", Services{})
		problems := []*donav1.CertificateProblem{
			{Domain: "a.test", Error: "no\nroute"},
			{Domain: "b.test", Error: "rejected", ExpiresUnix: time.Now().Add(time.Hour).Unix()},
		}
		tracker.Observe(Report{Service: "web", Certificates: problems})
		tracker.Observe(Report{Service: "other", Certificates: problems, Ignored: true})
		want := []string{
			"service web: the certificate of a.test is missing: no route",
			"service web: the certificate of b.test expires at 2000-01-01T01:00:00Z: rejected",
		}
		if got := alarm.Texts(tracker.CertificateAlarms()); !slices.Equal(got, want) {
			t.Errorf("got %q", got)
		}

		time.Sleep(40 * time.Second)
		tracker.Observe(Report{Service: "web", Certificates: problems[1:]})
		time.Sleep(40 * time.Second)
		if got := alarm.Texts(tracker.CertificateAlarms()); !slices.Equal(got, want[1:]) {
			t.Errorf("after one problem has ended: %q", got)
		}

		for i := range 1000 {
			tracker.Observe(Report{Service: "web", Certificates: []*donav1.CertificateProblem{{Domain: fmt.Sprint(i)}}})
		}
		if n := len(tracker.CertificateAlarms()); n != maxCertificates {
			t.Errorf("one service has %d alarms", n)
		}
	})
}
