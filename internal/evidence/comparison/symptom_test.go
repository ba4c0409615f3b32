package comparison

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestSymptomsWithStatus200(t *testing.T) {
	for _, c := range []struct {
		sample *donav1.CallSample
		want   classify.Symptom
	}{
		{nil, classify.None},
		{&donav1.CallSample{Missing: true}, classify.NotFound},
		{&donav1.CallSample{Missing: true, ForeignAsset: true}, classify.None},
		{&donav1.CallSample{GraphqlErrors: true}, classify.GraphQLError},
	} {
		if got := classify.Call(&donav1.CallOutcome{Code: "200", Sample: c.sample}, false); got != c.want {
			t.Errorf("%v: got symptom %d, want %d", c.sample, got, c.want)
		}
	}
}

func TestGraphQLErrorsAreComparedWithStable(t *testing.T) {
	const accepted = "graphql-error:POST /graphql"
	if err := CheckDifference(accepted); err != nil {
		t.Fatal(err)
	}
	record := func(canaryRate, stableRate float64, accepted ...string) Recorder {
		r, random := NewRecorder(accepted), rand.New(rand.NewPCG(1, 1))
		for i := range 30_000 { // enough for a client's counters to be halved
			one := visit(i%100, 0, FullShare/2)
			one.Route = "POST /graphql"
			if random.Float64() < map[bool]float64{true: canaryRate, false: stableRate}[one.Canary] {
				one.Symptom = classify.GraphQLError
			}
			r.Add([]Call{one}, start)
		}
		return r
	}
	expectDetail(t, record(1, 0), donav1.Verdict_VERDICT_BREACH, `^POST /graphql returned GraphQL errors for \d+ of \d+ visitors on v2, and 0 of`)
	expectDetail(t, record(1, 0.2), donav1.Verdict_VERDICT_BREACH, `^POST /graphql returned GraphQL errors for \d+ of \d+ requests`)
	expectDetail(t, record(0.2, 0.2), donav1.Verdict_VERDICT_PASS, "^no worse")
	expectDetail(t, record(1, 0, accepted), donav1.Verdict_VERDICT_PASS, "not compared: "+accepted)
}

func TestSlowHasOneDefinition(t *testing.T) {
	for canary, slow := range map[time.Duration]bool{18 * time.Millisecond: false, 80 * time.Millisecond: true} {
		r, now := NewRecorder(nil), start
		for i := range uint32(4000) {
			one := call(1+i%400, "GET /", classify.None)
			one.Latency = 8 * time.Millisecond
			if one.Canary {
				one.Latency = canary
			}
			if i/400%3 == 0 { // jitter
				one.Latency *= 2
			}
			now = now.Add(100 * time.Millisecond)
			r.Add([]Call{one}, now)
		}
		if reply := evaluate(t, r, now); (reply.Verdict == donav1.Verdict_VERDICT_BREACH) != slow {
			t.Errorf("%s against 8ms: %s: %s", canary, reply.Verdict, reply.Detail)
		}
	}
}

// The table is stored, so its layout must not change.
func TestClientTableKeepsItsLayout(t *testing.T) {
	r := NewRecorder(nil)
	for n, s := range []classify.Symptom{classify.Failure, classify.NotFound, classify.ClientError, classify.Denied, classify.RedirectLoop, classify.Redirect, classify.Empty, classify.Slow, classify.GraphQLError} {
		for range n + 1 {
			r.Add([]Call{call(0x01020305, "", s)}, start)
		}
	}
	if want := []byte{1, 2, 3, 5, 1, 45, 1, 2, 3, 4, 5, 6, 7, 8}; !bytes.Equal(r.All.Clients, want) {
		t.Errorf("got the row %v, want %v", r.All.Clients, want)
	}
}

func TestVisitorsThatAnOlderHostMissedAreNotReported(t *testing.T) {
	r := NewRecorder(nil)
	r.Add([]Call{call(1, "", classify.Failure), call(2, "", classify.None)}, start)
	visitors, requests := bytes.Clone(r.All.Visitors), r.All.VisitorRequests
	r.Add([]Call{call(3, "", classify.Failure)}, start)
	r.All.Visitors, r.All.VisitorRequests = visitors, requests // as if the calls were counted without the table
	for _, want := range []uint64{2, 3} {
		if affected, of := Visitors(r.Summary(start).All, true, "failure"); affected != want || of != want {
			t.Errorf("got %d of %d visitors, want %d", affected, of, want)
		}
		r.Add([]Call{call(5, "", classify.Failure)}, start)
	}
}
