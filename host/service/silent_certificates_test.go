package service_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/svid"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestServersLearnOnlyTheCertificatesOfSilentEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const identity = "spiffe://example.org/svc/web"
		w := newWorld(t)
		w.monitor()
		report := func(id string, serial byte, registers bool) {
			beat, lease := instance(id, "v1", ""), w.lease(id)
			lease.Identity = identity
			beat.Certificate = &donav1.OwnCertificate{Serial: []byte{serial}, ExpiresUnix: time.Now().Add(time.Hour).Unix()}
			w.update(func(tx store.Tx) error {
				if registers {
					return w.plane.Registered(tx, lease, nil, beat)
				}
				return w.plane.Beat(tx, lease, beat)
			})
		}
		expect := func(after time.Duration, consumer string, serials ...byte) {
			t.Helper()
			time.Sleep(after)
			got, _ := w.plane.SilentCertificates.Of([]string{consumer})
			var want []byte
			for _, serial := range serials {
				want = append(want, svid.Fingerprint(identity, []byte{serial})...)
			}
			if !bytes.Equal(bytes.Join(got, nil), want) {
				t.Fatalf("the list for %s is %x, want the certificates %v", consumer, got, serials)
			}
		}
		report("connected", 1, true)
		report("leaves", 2, true)
		report("silent", 3, true)
		report("silent", 4, false)
		w.heartbeat(instance("silent", "v1", ""))
		w.update(func(tx store.Tx) error { return w.plane.Ended(tx, w.lease("leaves"), session.Goodbye) })
		w.end("silent")
		spare := w.build(nil).Config.LastResort.Endpoints[0].Endpoint
		if !bytes.Equal(spare.SilentCertificate, svid.Fingerprint(identity, []byte{4})) {
			t.Errorf("callers get %v", spare)
		}
		expect(30*time.Minute, "web")
		expect(29*time.Minute, "web", 4) // although nobody has called it
		expect(0, "*", 4)
		expect(0, "other")

		report("silent", 5, true)
		expect(2*time.Second, "web")
		w.end("silent")
		expect(25*time.Hour-time.Minute, "web", 5)
		expect(30*time.Minute, "web")
	})
}
