package admission

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/internal/protocol"
)

func newVersionCheck() *versionCheck {
	return &versionCheck{host: "0.12.0", unsupported: map[instance]*activity{}}
}

func clientWith(version, address string) Client {
	return Client{Caller: &authz.Caller{Actor: "svc/web"}, version: version, address: address}
}

func TestChangesRequireASupportedVersion(t *testing.T) {
	for version, want := range map[string]string{
		"":                           "",
		"v0.12.4":                    "",
		"v0.11.0-dev":                "",
		"v0.10.0":                    `"0.10.0", which is more than one minor version older than the host's 0.12.0; upgrade the client`,
		"v0.13.0":                    `"0.13.0", which is newer than the host's 0.12.0; upgrade and restart the hosts`,
		"\x1b[2J%s":                  `"\x1b[2J%s", which`,
		strings.Repeat("\xff", 5000): `\xff", which`,
	} {
		v := newVersionCheck()
		_, err := v.admit(clientWith(version, "10.0.0.1"), Change)
		message := status.Convert(err).Message()
		if (err == nil) != (want == "") || !strings.Contains(message, want) || len(message) > 500 {
			t.Errorf("%.20q: got %q, want %q", version, message, want)
		}
		if err != nil && (status.Code(err) != codes.FailedPrecondition || protocol.ReasonOf(err) != protocol.UnsupportedVersion) {
			t.Errorf("%.20q: code %s, reason %q", version, status.Code(err), protocol.ReasonOf(err))
		}
		if _, err := v.admit(clientWith(version, "10.0.0.1"), Read); err != nil || len(v.alarms()) != 0 {
			t.Errorf("%.20q: a read gives %v and the alarms %v", version, err, v.alarms())
		}
	}
}

func TestTheAlarmLastsWhileAnUnsupportedClientIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVersionCheck()
		call := func(version, address string) func() {
			done, err := v.admit(clientWith(version, address), Traffic)
			if err != nil {
				t.Fatal(err)
			}
			return done
		}
		want := func(text string) {
			t.Helper()
			got := strings.Join(alarm.Texts(v.alarms()), "\n")
			if !strings.HasPrefix(got, text) || text == "" && got != "" {
				t.Fatalf("got %q, want %q", got, text)
			}
		}
		defer call("", "10.0.0.8")()
		defer call("v0.11.0", "10.0.0.9")()
		want("")

		endWatch := call("v0.10.0", "10.0.0.1")
		for i := range 5 {
			call("v0.10.0", fmt.Sprint("10.0.0.", i+1))()
		}
		want(`client svc/web at 10.0.0.1, 10.0.0.2, 10.0.0.3 and 2 more is still served, but has version "0.10.0"`)
		time.Sleep(time.Hour)
		want("client svc/web at 10.0.0.1 is still served")
		endWatch()
		want("client svc/web at 10.0.0.1 is still served")
		time.Sleep(unsupportedFor)
		want("")

		for i := range 2 * maxUnsupported {
			call(fmt.Sprint("v0.10.", i), "10.0.0.1")()
		}
		if n := len(v.alarms()); n != maxUnsupported {
			t.Errorf("%d clients are remembered", n)
		}
	})
}
