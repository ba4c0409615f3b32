package dona

import (
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/internal/flight"
	"github.com/dodona-project/dodona/sdk/dona/mirror"
)

// withLastResort returns a copy of a snapshot with another last resort. The checksum
// does not cover it.
func withLastResort(config *donav1.ConfigSnapshot, r *donav1.LastResort) *donav1.ConfigSnapshot {
	config = proto.CloneOf(config)
	config.LastResort = r
	return config
}

// dropLastResort stops last-resort routing to a service that is no longer shared with
// this caller. Only the watch calls it.
func (s *Service) dropLastResort() {
	if s.held.snapshot == nil || s.held.snapshot.Config().GetLastResort() == nil {
		return
	}
	next, err := mirror.Full(withLastResort(s.held.snapshot.Config(), nil))
	if err != nil {
		return
	}
	program, err := s.compile(next.Config())
	if err != nil {
		return
	}
	s.held.snapshot, s.held.program = next, program
	s.useStale()
	s.saveSoon()
	s.tell()
}

// lastResorts returns the unlisted endpoints that a pick may return.
func (s *Service) lastResorts() (all []flight.LastResort) {
	st := s.current.Load()
	if st == nil {
		return nil
	}
	p := st.program
	for i := int32(p.Endpoints()); i < int32(p.Endpoints()+p.Unlisted()); i++ {
		if !p.Load(i).Retired() {
			all = append(all, flight.LastResort{Endpoint: p.Endpoint(i), Refused: func() {
				if p.Unreachable(i, true); p.Load(i).Retired() {
					s.tell() // so that adapters stop reconnecting
				}
			}})
		}
	}
	return all
}
