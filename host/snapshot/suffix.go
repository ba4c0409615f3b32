package snapshot

import (
	"fmt"

	"google.golang.org/protobuf/proto"
)

// withSuffix adds this watcher's own fields to a shared frame, whose bytes it does not copy.
// Protobuf merges concatenated messages.
func (s *Subscription) withSuffix(frame *Frame, b *Built) (*Frame, error) {
	if s.suffix == nil {
		return frame, nil
	}
	fields := s.suffix(b)
	if fields == nil {
		return frame, nil
	}
	suffix, err := proto.Marshal(fields)
	if err != nil {
		return nil, fmt.Errorf("snapshot: %s: %w", s.feed.name, err)
	}
	own := *frame
	own.suffix = suffix
	return &own, nil
}
