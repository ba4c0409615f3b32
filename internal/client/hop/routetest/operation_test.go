package routetest

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestOperationWithOtherVariablesIsARetry(t *testing.T) {
	var failures Failures
	now := time.Now()
	failures.Note(Failure{Client: 1, Variant: "v2", Page: Page{"GET /graphql", 3, 7}, Symptom: classify.GraphQLError, At: now})
	tests := []*donav1.RouteTest{{Variant: "v2", Symptom: classify.GraphQLError.String(), Query: 10, UntilUnix: now.Unix() + 60}}
	if test, _ := failures.Take(tests, 1, "v2", Page{"GET /graphql", 3, 8}, now); test != nil {
		t.Error("another operation was moved")
	}
	if _, isRetry := failures.Take(tests, 1, "v2", Page{"GET /graphql", 4, 6}, now); !isRetry {
		t.Error("the retry was not moved")
	}
}
