package api_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// A host accepts two batches and stops before it stores their totals. The worker sends them again,
// and forgets the first when it is rejected as overtaken.
func TestTotalsCountBatchesThatOnlyTheFenceHas(t *testing.T) {
	f := newFleet(t)
	var batches []*controlplanev1.OutcomeBatch
	for i := range uint64(2) {
		b := &controlplanev1.OutcomeBatch{WorkerId: "w1", SessionId: f.session, Sequence: i + 1, QueueId: 7, Offset: i, Outcomes: []*controlplanev1.Outcome{
			{Routing: "all", Stage: controlplanev1.Outcome_STAGE_TUNNEL, Request: controlplanev1.Outcome_REQUEST_SERVED, Client: "a\x1b[2J"},
		}}
		_, err := f.pool.TakeOutcomes(ctx(t), b)
		fatal(t, err)
		batches = append(batches, b)
	}
	send := func(batches []*controlplanev1.OutcomeBatch) error {
		s, err := f.workers.ReportOutcomes(ctx(t))
		fatal(t, err)
		for _, b := range batches {
			_ = s.Send(b) // CloseAndRecv returns the error
		}
		_, err = s.CloseAndRecv()
		return err
	}
	for range 2 {
		refused(t, "the first batch", send(batches), codes.Aborted, "")
		fatal(t, send(batches[1:]))
		got, err := controlplanev1.NewPoolTrafficClient(f.conn).GetTraffic(ctx(t), &controlplanev1.GetTrafficRequest{})
		fatal(t, err)
		if got.Total.Requests != 2 || got.DroppedOutcomes != 0 || got.Clients[0].Name != "a\ufffd[2J" {
			t.Fatalf("got %v with %d dropped", got.Clients, got.DroppedOutcomes)
		}
	}
}

func TestBatchesBeforeARejectedOneStayAccepted(t *testing.T) {
	f := newFleet(t)
	send := func(sequences ...uint64) error {
		s, err := f.workers.ReportOutcomes(ctx(t))
		fatal(t, err)
		for i, n := range sequences {
			_ = s.Send(&controlplanev1.OutcomeBatch{ // CloseAndRecv returns the error
				WorkerId: "w1", SessionId: f.session, Sequence: n, QueueId: 7, Offset: uint64(i),
				Outcomes: []*controlplanev1.Outcome{{Routing: "all", Stage: controlplanev1.Outcome_STAGE_DIAL}},
			})
		}
		_, err = s.CloseAndRecv()
		return err
	}
	refused(t, "sequence 2 with other content", send(1, 2, 2, 3), codes.AlreadyExists, "")
	refused(t, "sequence 1 again", send(1), codes.Aborted, "")
	got, err := controlplanev1.NewPoolTrafficClient(f.conn).GetTraffic(ctx(t), &controlplanev1.GetTrafficRequest{})
	fatal(t, err)
	if got.Total.Attempts != 2 {
		t.Errorf("got %v, want the attempts of the first two batches", got.Total)
	}
}
