package comparison

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestDrawsDoNotMultiplyAVisitor(t *testing.T) {
	r := NewRecorder(nil)
	for draw := range 12 {
		one := visit(0, draw, FullShare/2)
		one.Route = "GET /diary"
		r.Add([]Call{one}, start)
	}
	expectDetail(t, r, donav1.Verdict_VERDICT_PASS, `from 1 visitor;.* routes compared: GET /#[0-9a-f]{8}$`)
	if strings.Contains(r.String(), "diary") {
		t.Error("the path of one visitor is stored")
	}
}

func TestOnlyAFewAddressesMayBeBlocked(t *testing.T) {
	for _, c := range []struct {
		addresses, blocked uint32
		want               donav1.Verdict
	}{
		{7, 1, donav1.Verdict_VERDICT_PASS},
		{7, 4, donav1.Verdict_VERDICT_BREACH},
		{1, 1, donav1.Verdict_VERDICT_BREACH}, // as behind a load balancer
	} {
		r := NewRecorder(nil)
		for i := range uint32(700) {
			one := call(1+i, "GET /", classify.None)
			one.Sample = &donav1.CallSample{Source: 1 + i%c.addresses, AnonymousRead: true}
			if one.Canary && one.Sample.Source <= c.blocked {
				one.Symptom, one.Code = classify.Denied, "403"
			}
			r.Add([]Call{one}, start)
		}
		expectDetail(t, r, c.want, "returned 403|not tested: 1 address that only the canary blocks")
	}
}

// Each request without a cookie is assigned by itself, so the rate tests take one sender for a crowd.
// Its failures count only if stable works for it.
func TestOneStrangerIsItsOwnControl(t *testing.T) {
	for _, c := range []struct {
		standing donav1.ClientStanding
		onStable classify.Symptom
		want     donav1.Verdict
	}{
		{donav1.ClientStanding_CLIENT_STANDING_NEW, classify.ClientError, donav1.Verdict_VERDICT_PASS},
		{donav1.ClientStanding_CLIENT_STANDING_RETURNING, classify.NotFound, donav1.Verdict_VERDICT_PASS},
		{donav1.ClientStanding_CLIENT_STANDING_NEW, classify.None, donav1.Verdict_VERDICT_BREACH},
		{donav1.ClientStanding_CLIENT_STANDING_RETURNING, classify.None, donav1.Verdict_VERDICT_BREACH},
		{donav1.ClientStanding_CLIENT_STANDING_ONLY, classify.None, donav1.Verdict_VERDICT_BREACH},
	} {
		standing, want := c.standing, c.want
		r := NewRecorder(nil)
		for client := uint32(1); client <= 200; client++ {
			sender := call(1000+client, "GET /search", c.onStable)
			sender.Sample = &donav1.CallSample{Source: 7, Standing: standing}
			if sender.Canary {
				sender.Symptom, sender.Code, sender.Repeated = classify.Failure, "500", true
			}
			r.Add([]Call{call(client, "GET /", classify.None), sender}, start)
		}
		expectDetail(t, r, want, "^no worse|^GET /search failed")
		if n := find(r.Summary(start).All.Canary, classify.Failure).GetRequests(); n < 50 {
			t.Errorf("%s: plugins see only %d failures", standing, n)
		}
	}
}

// Behind a joined Service no request has a unit. Others fail now and then, so package judge marks no repeats.
func TestOneAddressProvesOnlyFailures(t *testing.T) {
	for _, broken := range []uint32{1, 6} {
		for _, symptom := range []classify.Symptom{classify.Failure, classify.Denied} {
			want := donav1.Verdict_VERDICT_BREACH
			if broken == 1 && symptom == classify.Denied {
				want = donav1.Verdict_VERDICT_PASS
			}
			r := NewRecorder(nil)
			for i := range uint32(1400) {
				one := call(1+i, "POST /notes", classify.None)
				one.Client, one.Sample = 0, &donav1.CallSample{Source: 1 + i/2%12, Standing: donav1.ClientStanding_CLIENT_STANDING_RETURNING}
				if one.Canary && one.Sample.Source <= broken || i%101 == 0 {
					one.Symptom = symptom
				}
				r.Add([]Call{one}, start)
			}
			expectDetail(t, r, want, "")
		}
	}
}
