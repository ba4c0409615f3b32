package verdict

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func only(condition bool) uint64 {
	if condition {
		return 1
	}
	return 0
}

// failingEachSecond gives the canary ten calls in each second of the last minute, and stable 1,000 calls.
func failingEachSecond(failed func(ago int64) uint64, onStable uint64) func(*Input) {
	return func(in *Input) {
		in.serve(calls(0, 600), calls(onStable, 1000))
		in.FirstStepStarted, in.Traffic.Second = now.Add(-time.Hour), now.Unix()
		in.Traffic.StableSeconds = []*statev1.Bucket{{Second: now.Unix(), Calls: calls(onStable, 1000)}}
		for ago := int64(59); ago >= 0; ago-- {
			in.Traffic.CanarySeconds = append(in.Traffic.CanarySeconds, &statev1.Bucket{Second: now.Unix() - ago, Calls: calls(failed(ago), 10)})
		}
	}
}

// movedClient lets one client fail on the canary for 20 s, use stable for 20 s, and fail on the canary again.
func movedClient(onStable classify.Symptom) func(*Input) {
	return func(in *Input) {
		t := &in.Traffic
		in.FirstStepStarted, t.Second = now.Add(-time.Hour), now.Unix()
		for i := range int64(60) {
			call := &statev1.Observation{Second: now.Unix() - 59 + i, Client: 7, Compared: true, Symptom: StoredSymptom(classify.Failure)}
			if i/20 == 1 {
				call.Symptom = StoredSymptom(onStable)
				t.StableCalls = append(t.StableCalls, call)
			} else {
				t.CanaryCalls = append(t.CanaryCalls, call)
			}
		}
	}
}

func TestAFailingClientIsTriedOnStableOnce(t *testing.T) {
	in := healthy(t, comparegate.Name, "")
	failingEachSecond(func(int64) uint64 { return 2 }, 0)(in)
	movedClient(classify.Failure)(in)
	if _, exceeded := in.overLimit(); exceeded || in.failsUntriedClient() {
		t.Error("a client that stable fails too holds the step, or causes a draw")
	}
	in.Traffic.StableCalls = nil
	if _, exceeded := in.overLimit(); !exceeded || !in.failsUntriedClient() {
		t.Error("a client that stable has not served does not hold the step, or causes no draw")
	}
}

func TestAnyCheckRetriesTheFullShare(t *testing.T) {
	in := healthy(t, comparegate.Name, "")
	in.toLastStep()
	in.ControlSplit, in.Share, in.FullShareFailures = true, ControlShare, in.CountFullShareFailure()
	in.Traffic.EarlierStable = calls(30, 1000)
	for failed, want := range map[uint64]bool{30: true, 80: false} {
		in.serve(calls(failed, 1000), calls(failed, 1000))
		if got := in.RetriesFullShare(); got != want {
			t.Errorf("stable failed 30 calls earlier, and %d now: got %t, want %t", failed, got, want)
		}
	}
}
