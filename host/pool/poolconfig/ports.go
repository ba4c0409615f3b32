package poolconfig

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
)

// maxRangePorts limits the ports in all ranges of a document, because snapshots list
// every port.
const maxRangePorts = 4 * math.MaxUint16

// ports reads port numbers and ranges such as 8000-8100, and expands the ranges.
func (p *parser) ports(v strict.Value) (all []uint32) {
	seen := map[uint32]bool{}
	v.Items(MaxMatches, func(_ int, v strict.Value) {
		var first, last uint32
		if text, ok := v.Any().(string); ok && strings.Contains(text, "-") {
			first, last = p.portRange(v, text)
		} else {
			v.Uint(&first, 1, math.MaxUint16)
			last = first
		}
		for port := max(first, 1); port <= last; port++ {
			if seen[port] {
				v.Refuse("must be unique, got %d twice", port)
				return
			}
			seen[port], all = true, append(all, port)
		}
	})
	return all
}

// portRange returns zeros for a range that it rejects.
func (p *parser) portRange(v strict.Value, text string) (first, last uint32) {
	from, to, _ := strings.Cut(text, "-")
	low, errLow := strconv.ParseUint(strings.TrimSpace(from), 10, 16)
	high, errHigh := strconv.ParseUint(strings.TrimSpace(to), 10, 16)
	if errLow != nil || errHigh != nil || low == 0 || low > high {
		v.Refuse("must be a port or an ascending range within 1-65535, got %s", limits.Quote(text))
		return 0, 0
	}
	if p.rangePorts += int(high-low) + 1; p.rangePorts > maxRangePorts {
		v.Refuse("exceeds the limit of %d ports in all ranges together", maxRangePorts)
		return 0, 0
	}
	return uint32(low), uint32(high)
}

// portsDoc renders a list that is too long to parse with its consecutive ports as ranges.
func portsDoc(ports []uint32) (items []any) {
	for i := 0; i < len(ports); i++ {
		first := ports[i]
		for len(ports) > MaxMatches && i+1 < len(ports) && ports[i+1] == ports[i]+1 {
			i++
		}
		if first == ports[i] {
			items = append(items, first)
		} else {
			items = append(items, fmt.Sprintf("%d-%d", first, ports[i]))
		}
	}
	return items
}
