package attestset

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A getReport function requests one report.
type getReport func(context.Context, *donav1.AttestationRequest) (*donav1.AttestationReply, error)

// A task is a coroutine that is suspended while it waits for a report.
type task struct {
	resume  func() (*donav1.AttestationRequest, bool)
	request *donav1.AttestationRequest
	reply   *donav1.AttestationReply
	err     error
}

// inBatches runs n jobs, and combines the requests that they are waiting for into one call. Only
// one job runs at a time, so no more than the reports of one call are in memory.
func inBatches(ctx context.Context, source Source, n int, job func(i int, get getReport) error) error {
	var waiting []*task
	advance := func(t *task) error {
		var waits bool
		if t.request, waits = t.resume(); waits {
			waiting = append(waiting, t)
		}
		return t.err
	}
	for i := range n {
		t, stop := newTask(func(get getReport) error { return job(i, get) })
		defer stop()
		if err := advance(t); err != nil {
			return err
		}
	}
	for len(waiting) > 0 {
		request := proto.CloneOf(waiting[0].request)
		for _, t := range waiting[1:] {
			request.More = append(request.More, t.request)
		}
		reply, err := source.GetAttestation(ctx, request)
		if err != nil {
			return err
		}
		replies := append([]*donav1.AttestationReply{reply}, reply.GetMore()...)
		answered := waiting[:min(len(replies), len(waiting))]
		waiting = waiting[len(answered):]
		for i, t := range answered {
			t.reply = replies[i]
			if err := advance(t); err != nil {
				return err
			}
		}
	}
	return nil
}

func newTask(job func(getReport) error) (t *task, stop func()) {
	t = new(task)
	t.resume, stop = iter.Pull(func(yield func(*donav1.AttestationRequest) bool) {
		t.err = job(func(_ context.Context, request *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
			if !yield(request) {
				return nil, context.Canceled
			}
			reply := t.reply
			t.reply = nil
			return reply, nil
		})
	})
	return t, stop
}
