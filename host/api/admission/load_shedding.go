package admission

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Load shedding thresholds, in percent of the memory limit.
const (
	shedStreams = 80 // sheds new Ordinary streams and every second Outcomes call
	shedCalls   = 90 // sheds everything but Control and Vital
	shedControl = 95 // sheds everything but Vital
)

const memoryPollInterval = 100 * time.Millisecond

// loadShedder rejects new calls by class as memory use grows. The zero value allows all
// calls. It does not close open streams, whose memory is limited elsewhere.
type loadShedder struct {
	read func() (used, limit uint64)

	mu       sync.Mutex
	polled   time.Time
	percent  uint64
	outcomes atomic.Uint64 // Outcomes calls received between shedStreams and shedCalls
}

func (s *loadShedder) allows(c Class, stream bool, now time.Time) bool {
	if s.read == nil || c == Vital {
		return true
	}
	switch percent := s.usedPercent(now); {
	case percent < shedStreams:
		return true
	case percent < shedCalls && c == Outcomes:
		return s.outcomes.Add(1)%2 == 0 // a rejected client keeps its counts for its next report
	case percent < shedCalls:
		return c == Control || !stream
	case percent < shedControl:
		return c == Control
	}
	return false
}

func (s *loadShedder) usedPercent(now time.Time) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.polled) >= memoryPollInterval {
		used, limit := s.read()
		s.polled, s.percent = now, 0
		if limit > 0 {
			s.percent = used * 100 / limit
		}
	}
	return s.percent
}

// requestClass returns the rule's class, raised to Control for a report with audit records.
func requestClass(rule Rule, req any) Class {
	if batch, ok := req.(*donav1.StatsBatch); ok && len(batch.GetAudits()) > 0 {
		return max(rule.Class, Control)
	}
	return rule.Class
}

func sheddingError() error {
	return rpcstatus.Exhausted("this host is low on memory and is shedding load; try another host or retry later", "memory", 5*time.Second)
}
