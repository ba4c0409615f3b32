package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/client/inflight"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// withLastResort returns a copy of a snapshot with another last resort. The checksum
// does not cover it.
func withLastResort(config *donav1.ConfigSnapshot, r *donav1.LastResort) *donav1.ConfigSnapshot {
	config = proto.CloneOf(config)
	config.LastResort = r
	return config
}

// LastResorts returns the unlisted endpoints that a pick may return.
func (s *Service) LastResorts() (all []inflight.LastResort) {
	st := s.current.Load()
	if st == nil {
		return nil
	}
	p := st.program
	for i := int32(p.Endpoints()); i < int32(p.Endpoints()+p.Unlisted()); i++ {
		if !p.Load(i).Retired() {
			all = append(all, inflight.LastResort{Endpoint: p.Endpoint(i), Failed: func(err error) {
				if inflight.Refused(err) || !inflight.Exhausted(err) && s.silence.failed(p.Endpoint(i)) {
					p.Unreachable(i, true)
				}
				if p.Load(i).Retired() {
					s.tell() // so that adapters stop reconnecting
				}
			}})
		}
	}
	return all
}
