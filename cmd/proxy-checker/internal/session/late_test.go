package session

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

type timingOut struct{ Prober }

func (timingOut) Check(context.Context, string, *structpb.Struct, *pluginv1.CheckRequest) (probe.Observation, error) {
	return probe.Observation{Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT}, nil
}

func TestTimeoutOfALateTaskIsInconclusive(t *testing.T) {
	for left, want := range map[time.Duration]controlplanev1.HealthObservation_Result{
		time.Hour:   controlplanev1.HealthObservation_RESULT_FAILURE,
		time.Minute: controlplanev1.HealthObservation_RESULT_INCONCLUSIVE,
	} {
		task := &controlplanev1.CheckTask{Timeout: durationpb.New(time.Hour), Deadline: timestamppb.New(time.Now().Add(left))}
		if got := New(Config{Prober: timingOut{}}).check(t.Context(), task); got.Result != want || got.Attempts != 1 {
			t.Errorf("with %s left: %v, want %s", left, got, want)
		}
	}
}
