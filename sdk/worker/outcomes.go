package worker

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/process/backoff"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	// MaxOutcomes is the capacity of the outcome queue. Further outcomes are dropped and
	// counted.
	MaxOutcomes = 65_536

	maxBatches  = 16                     // in one call
	sendEvery   = time.Second            // less when a batch is full
	busyEvery   = 100 * time.Millisecond // while there are several batches to share a call
	maxHostName = 253
	maxClient   = 128
)

// Outcome is the result of one attempt through a proxy, the end of a request, or both.
type Outcome struct {
	ProxyID    string
	Routing    string
	Stage      controlplanev1.Outcome_Stage // an outcome without one is dropped
	Success    bool
	Class      controlplanev1.ErrorClass
	Latency    time.Duration
	Status     int // HTTP status; other values, such as SOCKS5 reply codes, are omitted
	TargetHost string
	At         time.Time // zero = now

	Verdict    controlplanev1.Outcome_Verdict // of outlier detection, if the worker has it
	EjectedFor time.Duration                  // with VERDICT_EJECTED and VERDICT_BANNED

	// For the hosts' traffic totals; see [Config.MarksRequests].
	Client             string                         // the login, or the IP address without one
	BytesUp, BytesDown int64                          // with Request
	Connect            time.Duration                  // the time to establish a tunnel
	Request            controlplanev1.Outcome_Request // set on one outcome of each request, when it has ended
	NoAttempt          bool                           // there was none, or another outcome reports it

	SiteBan   bool // the ban applies only to TargetHost
	ClientBan bool // the client reported the ban, which applies only to that client

	// A request that the pool did not fail is REQUEST_SERVED, with at most one of these.
	Rejected bool // the client made a mistake, or left
	Refused  bool // the site refused the attempt or the request, or is down
}

// RequestCounts are the requests whose end a worker has reported, by result.
type RequestCounts struct{ Served, Rejected, Refused, Failed uint64 }

func (c *RequestCounts) add(o *Outcome) {
	switch {
	case o.Request == controlplanev1.Outcome_REQUEST_UNSPECIFIED:
	case o.Request == controlplanev1.Outcome_REQUEST_FAILED:
		c.Failed++
	case o.Rejected:
		c.Rejected++
	case o.Refused:
		c.Refused++
	default:
		c.Served++
	}
}

// Requests counts the requests that were passed to [Worker.Report], also if a host never got them.
func (w *Worker) Requests() RequestCounts {
	w.outcomes.mu.Lock()
	defer w.outcomes.mu.Unlock()
	return w.outcomes.requests
}

// outcomes is the queue: a ring that grows up to MaxOutcomes. The first inFlight of it are
// in batches that a host has not acknowledged.
type outcomes struct {
	mu       sync.Mutex
	ring     []Outcome // its length is a power of two
	head, n  int
	inFlight int
	reported uint64
	dropped  uint64
	requests RequestCounts
	backlog  anonymousBacklog
	more     chan struct{} // a batch is full

	id uint64 // 0 unless requests are marked
}

const (
	firstRing = 1024
	keptRing  = maxBatches * maxBatch // a busy worker would regrow it for every call
)

// Report queues an outcome for the host. It never blocks on the network.
func (w *Worker) Report(o Outcome) {
	if o.At.IsZero() {
		o.At = time.Now()
	}
	if w.outcomes.put(&o) {
		signal(w.outcomes.more)
	}
}

// put adds an outcome and reports whether that fills a batch.
func (q *outcomes) put(o *Outcome) (full bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requests.add(o)
	if o.Stage != 0 && q.n >= anonymousBelow && o.anonymous() {
		q.backlog.add(o)
		return false
	}
	if q.n >= MaxOutcomes || o.Stage == 0 {
		q.dropped++
		return false
	}
	q.push(o)
	return (q.n-q.inFlight)%maxBatch == 0
}

func (q *outcomes) push(o *Outcome) {
	if q.n == len(q.ring) {
		larger := make([]Outcome, max(2*len(q.ring), firstRing))
		for i := range q.n {
			larger[i] = *q.at(i)
		}
		q.ring, q.head = larger, 0
	}
	*q.at(q.n) = *o
	q.n++
}

func (q *outcomes) at(i int) *Outcome { return &q.ring[(q.head+i)&(len(q.ring)-1)] }

func (q *outcomes) stats() (reported, dropped uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.reported, q.dropped
}

// restart takes all unacknowledged outcomes for unsent: a new session counts from 1.
func (q *outcomes) restart() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight = 0
}

// take returns a batch of the next outcomes that are in none, and counts them as in flight. It
// overwrites the spare messages before it allocates more.
func (q *outcomes) take(most int, spare []*controlplanev1.Outcome) *controlplanev1.OutcomeBatch {
	b := &controlplanev1.OutcomeBatch{QueueId: q.id}
	q.mu.Lock()
	if q.id != 0 {
		b.Offset, b.Dropped = q.reported+uint64(q.inFlight), q.dropped
	}
	ring, first, n := q.ring, q.head+q.inFlight, min(most, q.n-q.inFlight)
	q.inFlight += n
	q.mu.Unlock()

	// Only done, which the same goroutine calls, writes to these slots.
	spare = spare[:cap(spare)]
	if len(spare) < n {
		messages := make([]controlplanev1.Outcome, n)
		spare = make([]*controlplanev1.Outcome, n)
		for i := range spare {
			spare[i] = &messages[i]
		}
	}
	b.Outcomes = spare[:n]
	for i, m := range b.Outcomes {
		ring[(first+i)&(len(ring)-1)].fill(m)
	}
	return b
}

// done forgets the first outcomes, which a host has.
func (q *outcomes) done(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range n {
		*q.at(i) = Outcome{}
	}
	q.head, q.n, q.inFlight, q.reported = q.head+n, q.n-n, q.inFlight-n, q.reported+uint64(n)
	for q.backlog.count > 0 && q.n < anonymousBelow {
		o := q.backlog.take()
		q.push(&o)
	}
	if q.n == 0 && len(q.ring) > keptRing {
		q.ring, q.head = nil, 0 // what a burst needed
	}
}

// sendOutcomes sends batches until the session is over, and once more what there is when
// the worker ends.
func (s *session) sendOutcomes(ctx context.Context) error {
	q := &s.w.outcomes
	q.restart()
	m := mailer{session: s, avoid: hosts.None}
	retry := backoff.Backoff{Random: s.w.config.random}
	wait, more := sendEvery, q.more
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-more:
		case <-ctx.Done():
			if !ending(context.Cause(ctx)) {
				last, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewell)
				defer cancel()
				_ = m.send(last) // what does not arrive now is lost, as the queue is with the process
			}
			return context.Cause(ctx)
		}
		before := m.sequence
		err := m.send(ctx)
		switch {
		case err == nil:
			retry.Applied()
			if wait, more = sendEvery, q.more; m.sequence > before+1 {
				wait, more = busyEvery, nil
			}
		case ctx.Err() != nil: // above
		case ending(err):
			return fmt.Errorf("report outcomes: %w", err)
		default:
			s.w.config.Log.Info("outcomes not delivered", "session", s.id, "error", err)
			wait, more = max(retry.Next(len(s.w.hosts) > 1), leastInterval), nil // a queue that fills does not hurry it
		}
	}
}

// mailer has the batches of a session that are not acknowledged: they are sent again,
// the same, until a host has them.
type mailer struct {
	*session
	sequence uint64
	batches  []*controlplanev1.OutcomeBatch
	avoid    int
	spare    [][]*controlplanev1.Outcome // of acknowledged batches
}

func (m *mailer) takeSpare() (messages []*controlplanev1.Outcome) {
	if n := len(m.spare); n > 0 {
		messages, m.spare = m.spare[n-1], m.spare[:n-1]
	}
	return messages
}

// send sends what is queued, until that is done or a call fails.
func (m *mailer) send(ctx context.Context) error {
	q := &m.w.outcomes
	for drained := false; ; {
		// Outcomes that arrive during the last call wait for the next send, or a busy worker
		// would make one small call after another.
		for len(m.batches) < maxBatches && !drained {
			next := q.take(m.batch, m.takeSpare())
			drained = len(next.Outcomes) < m.batch
			if len(next.Outcomes) == 0 {
				break
			}
			m.sequence++
			next.WorkerId, next.SessionId, next.Sequence = m.w.config.WorkerID, m.id, m.sequence
			m.batches = append(m.batches, next)
		}
		if len(m.batches) == 0 {
			return nil
		}
		accepted, h, err := m.deliver(ctx, m.avoid, m.batches)
		if status.Code(err) == codes.Aborted {
			// It has a later batch, so it has this one too: they are sent in order. The answer
			// that said so was lost.
			accepted, err = m.batches[0].GetSequence(), nil
		}
		n, count := 0, 0
		for n < len(m.batches) && m.batches[n].GetSequence() <= accepted {
			count += len(m.batches[n].GetOutcomes())
			m.spare = append(m.spare, m.batches[n].Outcomes)
			n++
		}
		q.done(count)
		m.batches = m.batches[n:]
		switch {
		case err != nil:
			m.avoid = h.place
			return fmt.Errorf("host %s: %w", h.address, err)
		case n == 0:
			return fmt.Errorf("host %s accepted no batch; its last accepted sequence is %d", h.address, accepted)
		}
		m.avoid = hosts.None
	}
}

// deliver sends batches in one call and returns the last sequence that the host has, 0
// when it is not known.
func (s *session) deliver(ctx context.Context, avoid int, batches []*controlplanev1.OutcomeBatch) (accepted uint64, h *host, err error) {
	h, err = s.w.call(ctx, avoid, func(ctx context.Context, api controlplanev1.WorkerControlPlaneClient) error {
		stream, err := api.ReportOutcomes(ctx)
		if err != nil {
			return err
		}
		for _, b := range batches {
			if stream.Send(b) != nil {
				break // why is in the answer
			}
		}
		answer, err := stream.CloseAndRecv()
		accepted = answer.GetAcceptedSequence()
		return err
	})
	if status.Code(err) == codes.AlreadyExists { // somebody else counts in this session
		return 0, h, fmt.Errorf("%w: %w", errGone, err)
	}
	if err != nil {
		accepted, err = 0, verdict(err, false)
	}
	return accepted, h, err
}

// fill sets every field of m.
func (o *Outcome) fill(m *controlplanev1.Outcome) {
	m.ProxyId, m.Routing, m.TargetHost = o.ProxyID, o.Routing, text(o.TargetHost, maxHostName)
	m.Stage, m.Success, m.ErrorClass, m.Status = o.Stage, o.Success, o.Class, httpStatus(o.Status)
	m.UnixMs, m.LatencyMs, m.ConnectMs = o.At.UnixMilli(), milliseconds(o.Latency), milliseconds(o.Connect)
	m.Verdict, m.EjectedMs = o.Verdict, milliseconds(o.EjectedFor)
	m.Client, m.Request, m.NoAttempt = text(o.Client, maxClient), o.Request, o.NoAttempt
	m.BytesUp, m.BytesDown = uint64(max(o.BytesUp, 0)), uint64(max(o.BytesDown, 0))
	m.SiteBan, m.ClientBan = o.SiteBan, o.ClientBan
	m.Rejected, m.Refused = o.Rejected, o.Refused
}

func milliseconds(d time.Duration) uint32 {
	return uint32(min(max(0, d.Milliseconds()), math.MaxUint32))
}

// httpStatus is a status that a message may have; 0 = none.
func httpStatus(n int) uint32 {
	if n < 100 || n > 599 {
		return 0
	}
	return uint32(n)
}

// text is a string that a message may have.
func text(s string, most int) string {
	s = s[:min(len(s), most)]
	if utf8.ValidString(s) { // much faster
		return s
	}
	return strings.ToValidUTF8(s, "")
}
