package rollout

import (
	"slices"
	"strconv"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/genproto/googleapis/rpc/code"
)

// statusRange is an inclusive range of statuses. gRPC codes (0 to 16) and HTTP
// statuses (100 to 599) do not overlap.
type statusRange struct{ low, high int }

// grpcCodes maps normalized gRPC code names to their numbers.
var grpcCodes = func() map[string]int {
	codes := map[string]int{"canceled": int(code.Code_CANCELLED)} // grpc-go's spelling
	for name, n := range code.Code_value {
		codes[normalizeStatus(name)] = int(n)
	}
	return codes
}()

func normalizeStatus(s string) string { return strings.ToLower(strings.ReplaceAll(s, "_", "")) }

// parseStatus accepts "404", "4xx", "400-403" and gRPC code names.
func parseStatus(text string) (statusRange, bool) {
	text = normalizeStatus(text)
	if n, ok := grpcCodes[text]; ok {
		return statusRange{n, n}, true
	}
	from, to, isRange := strings.Cut(text, "-")
	if class, ok := strings.CutSuffix(text, "xx"); ok {
		from, to = class+"00", class+"99"
	} else if !isRange {
		to = from
	}
	low, lowErr := strconv.Atoi(from)
	high, highErr := strconv.Atoi(to)
	return statusRange{low, high}, lowErr == nil && highErr == nil && 100 <= low && low <= high && high <= 599
}

// classifier overrides the client's classification of a call by its status.
type classifier struct{ failure, success []statusRange }

func classifierOf(spec *donav1.StartRolloutRequest) classifier {
	parse := func(texts []string) (ranges []statusRange) {
		for _, text := range texts {
			if r, ok := parseStatus(text); ok {
				ranges = append(ranges, r)
			}
		}
		return ranges
	}
	return classifier{parse(spec.GetFailureStatuses()), parse(spec.GetSuccessStatuses())}
}

func (c classifier) succeeded(call *donav1.CallOutcome) bool {
	if len(c.failure)+len(c.success) == 0 {
		return call.GetSuccess()
	}
	status, ok := parseStatus(call.GetCode())
	contains := func(r statusRange) bool { return ok && r.low <= status.low && status.high <= r.high }
	return slices.ContainsFunc(c.success, contains) || call.GetSuccess() && !slices.ContainsFunc(c.failure, contains)
}
