package reason

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/comparison"
)

// The host's tests cover the texts of its current reasons.
func TestTextsOfOldHosts(t *testing.T) {
	for err, want := range map[error]Reason{
		status.Error(codes.Aborted, "the lease has ended: no heartbeat for 15s; register again"):                  LeaseExpired,
		status.Error(codes.InvalidArgument, "steps has 0 percents: allowed are 1 to 20"):                          NoSteps,
		status.Error(codes.InvalidArgument, "residency and all other settings are unset: specify what to change"): NoSettings,

		status.Errorf(codes.InvalidArgument, "analysis[1].provider is %q: no analysis plugin has that name", comparison.Provider): NoCompareGate,

		status.Error(codes.Internal, "the store is unavailable"):                  "",
		status.Error(codes.Unavailable, "query failed: the store is unavailable"): "",
	} {
		if got := Of(err); got != want {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}
