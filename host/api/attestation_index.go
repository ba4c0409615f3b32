package api

import (
	"context"

	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (s *regionsServer) GetAttestationIndex(ctx context.Context, req *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error) {
	if s.c.RecordLosses != nil {
		if err := s.c.RecordLosses(ctx); err != nil {
			return nil, err
		}
	}
	asked := attestindex.Index{Nonce: req.Nonce, Asked: attestindex.Asked{FromUnix: req.FromUnix, ToUnix: req.ToUnix}}
	attester := *s.c.Attester
	attester.OmitTotals = !req.WithTotals
	attester.OpenGaps = func(ctx context.Context, issuedMS int64) ([]residency.Gap, error) {
		endMS := issuedMS
		if req.ToUnix != 0 && req.ToUnix < issuedMS/1000 {
			endMS = req.ToUnix*1000 + 999 // the period includes its last second
		}
		return callerledger.AwaitOpenGaps(ctx, s.c.Store, endMS, issuedMS)
	}
	index, signature, err := attester.SignIndex(ctx, asked, s.c.Plane.Services, indexRules)
	if err != nil {
		return nil, err
	}
	return &donav1.AttestationIndexReply{IndexJson: index, Signature: signature, SignerPublicKeyPem: s.c.Attester.Signer.PublicPEM()}, nil
}

func indexRules(tx store.ReadTx, x *attestindex.Index) error {
	table, err := regions.Load(tx)
	if err != nil {
		return err
	}
	x.Regions = nil // the transaction may run again
	for _, r := range table.All() {
		x.Regions = append(x.Regions, attestindex.Region{Name: r.Name, Boundary: r.Boundary, Networks: r.Networks})
	}
	x.Exceptions, err = regions.Exceptions(tx)
	return err
}
