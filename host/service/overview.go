package service

import (
	"cmp"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Overview returns a service's counts and weights without building its snapshot. After an
// error the summary is incomplete, but not nil.
func (p *Plane) Overview(tx store.ReadTx, service string) (*donav1.ServiceSummary, error) {
	var head statev1.ServiceHead
	_, headErr := load(tx, headKey(service), &head)
	weights, _, err := p.Weights(tx, service)
	s := &donav1.ServiceSummary{Service: service}
	if err := cmp.Or(headErr, err); err != nil {
		return s, err
	}
	s.Endpoints, s.Flags, s.Weights = head.Endpoints, head.Flags, weights.Weights
	for _, cell := range head.Cells {
		s.ServingEndpoints += cell.Live
	}
	return s, nil
}
