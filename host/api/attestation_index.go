package api

import (
	"context"

	"github.com/dodona-project/dodona/host/internal/state/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/attestindex"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (s *regionsServer) GetAttestationIndex(ctx context.Context, req *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error) {
	asked := attestindex.Index{Nonce: req.Nonce, Asked: attestindex.Asked{FromUnix: req.FromUnix, ToUnix: req.ToUnix}}
	index, signature, err := s.c.Attester.SignIndex(ctx, asked, s.c.Plane.Services, indexRules)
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
