package api

import (
	"context"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/audit"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// attestationReaders lets short reports share their writes. It is low, because a long one keeps a core busy.
const attestationReaders = 4

// GetAttestation returns signed reports.
func (s *ControlPlane) GetAttestation(ctx context.Context, req *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
	publicKey := s.Attester.Signer.PublicPEM()
	reply, more, err := readBatch(ctx, "more", req, req.More, attestationReaders, func(r *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
		if r != req { // the guard has authorized the first
			if err := authz.FromContext(ctx).Authorize(r); err != nil {
				return nil, err
			}
		}
		signed, err := s.Attester.Attest(ctx, actor(ctx), audit.Question{
			Chain: r.Service, FromUnix: r.FromUnix, ToUnix: r.ToUnix, FromSeq: r.FromSeq, Nonce: r.Nonce, MaxEntries: r.MaxEntries,
			Evidence: r.IncludeEvidence,
		})
		return &donav1.AttestationReply{
			ReportJson: signed.Report, Signature: signed.Signature, SignerPublicKeyPem: publicKey,
			Evidence: signed.Evidence, Omitted: signed.Omitted,
		}, err
	})
	if err != nil {
		return nil, err
	}
	reply.More = more
	return reply, nil
}
