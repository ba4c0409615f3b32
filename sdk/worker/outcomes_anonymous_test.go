package worker

import (
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestFailedLoginsDoNotFillTheQueue(t *testing.T) {
	const logins = 2 * MaxOutcomes
	var q outcomes
	end := Outcome{Stage: controlplanev1.Outcome_STAGE_TUNNEL, Request: controlplanev1.Outcome_REQUEST_SERVED, NoAttempt: true, BytesDown: 3}
	login := end
	login.Rejected = true
	for range logins {
		q.put(&login)
	}
	q.put(&end)
	var rejected, all, bytes uint64
	for q.n > 0 {
		batch := q.take(maxBatch, nil).Outcomes
		for _, o := range batch {
			all++
			bytes += o.BytesDown
			if o.Rejected {
				rejected++
			}
		}
		q.done(len(batch))
	}
	if q.dropped > 0 || rejected != logins || all != logins+1 {
		t.Errorf("sent %d outcomes, of which %d are rejected; dropped %d", all, rejected, q.dropped)
	}
	if want := (RequestCounts{Served: 1, Rejected: logins}); bytes != 3*all || q.requests != want {
		t.Errorf("sent %d bytes, and counted %+v", bytes, q.requests)
	}
}
