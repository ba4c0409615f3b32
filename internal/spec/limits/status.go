package limits

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/code"
)

// StatusRange is an inclusive range of statuses. gRPC codes (0 to 16) and HTTP
// statuses (100 to 599) do not overlap.
type StatusRange struct{ Low, High int }

// grpcCodes maps normalized gRPC code names to their numbers.
var grpcCodes = func() map[string]int {
	codes := map[string]int{"canceled": int(code.Code_CANCELLED)} // grpc-go's spelling
	for name, n := range code.Code_value {
		codes[normalizeStatus(name)] = int(n)
	}
	return codes
}()

func normalizeStatus(s string) string { return strings.ToLower(strings.ReplaceAll(s, "_", "")) }

// ParseStatus accepts "404", "4xx", "400-403" and gRPC code names.
func ParseStatus(text string) (StatusRange, bool) {
	text = normalizeStatus(text)
	if n, ok := grpcCodes[text]; ok {
		return StatusRange{n, n}, true
	}
	from, to, isRange := strings.Cut(text, "-")
	if class, ok := strings.CutSuffix(text, "xx"); ok {
		from, to = class+"00", class+"99"
	} else if !isRange {
		to = from
	}
	low, lowErr := strconv.Atoi(from)
	high, highErr := strconv.Atoi(to)
	return StatusRange{low, high}, lowErr == nil && highErr == nil && 100 <= low && low <= high && high <= 599
}

// HTTPStatuses expands entries such as 4xx, and leaves out gRPC codes.
func HTTPStatuses(texts []string) (statuses []uint32) {
	const lowest, highest = 100, 599
	for _, text := range texts {
		r, valid := ParseStatus(text)
		for status := max(r.Low, lowest); valid && status <= min(r.High, highest); status++ {
			statuses = append(statuses, uint32(status))
		}
	}
	slices.Sort(statuses)
	return slices.Compact(statuses)
}
