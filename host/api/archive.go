package api

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/rpcstatus"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
)

func errNoArchive() error {
	return refusal.New(refusal.Unavailable, "the audit archive is unavailable until the host has opened its store")
}

// PruneAudit archives, and optionally deletes, old audit entries.
func (s *HostAdmin) PruneAudit(ctx context.Context, req *donav1.PruneAuditRequest) (*donav1.PruneAuditReply, error) {
	if req.OlderThanSeconds == nil {
		return nil, refusal.Field("older_than_seconds", "is required")
	}
	if s.Archive == nil {
		return nil, errNoArchive()
	}
	p, err := s.Archive.Prune(ctx, actor(ctx), req.Service, time.Duration(*req.OlderThanSeconds)*time.Second, req.Delete)
	if err != nil {
		return nil, err
	}
	reply := &donav1.PruneAuditReply{ArchivedEntries: p.Archived, DeletedEntries: p.Deleted, More: p.More}
	if req.Delete && !p.More {
		reply.Warnings, err = s.Archive.Unlisted(ctx, req.Service)
	}
	return reply, err
}

// How long a call reads archive files. A backup sends nothing meanwhile, and the CLI
// waits 10 s for data.
const (
	checkReadTime  = 20 * time.Second
	backupReadTime = 4 * time.Second
)

// checkBeforeBackup completes and verifies the archive. It never prevents the backup,
// which matters most when the store is lost.
func (s *HostAdmin) checkBeforeBackup(ctx context.Context) (f audit.Findings) {
	err := errNoArchive()
	if s.Archive != nil {
		ctx, cancel := context.WithTimeout(ctx, 2*backupReadTime)
		defer cancel()
		f, err = s.Archive.Check(ctx, backupReadTime)
	}
	if err != nil {
		f.Problems = append(f.Problems, rpcstatus.Truncate("cannot check that the audit archive is complete: "+err.Error()))
	}
	return f
}

// ReadAuditFile serves this host's archive to the other hosts.
func (s *HostAdmin) ReadAuditFile(_ context.Context, req *donav1.ReadAuditFileRequest) (*donav1.ReadAuditFileReply, error) {
	if s.Archive == nil {
		return nil, errNoArchive()
	}
	data, more, err := s.Archive.ReadFile(req.Chain, req.Name, req.Offset)
	if err != nil {
		return nil, err
	}
	return &donav1.ReadAuditFileReply{Data: data, More: more}, nil
}

// FetchAuditFile reads a whole file through another host's ReadAuditFile. A missing file
// is fs.ErrNotExist.
func FetchAuditFile(ctx context.Context, peer donav1.HostAdminClient, chain, name string) (data []byte, err error) {
	for len(data) <= audit.MaxFileBytes {
		reply, err := peer.ReadAuditFile(ctx, &donav1.ReadAuditFileRequest{Chain: chain, Name: name, Offset: uint32(len(data))})
		if status.Code(err) == codes.NotFound {
			return nil, fs.ErrNotExist
		}
		if err != nil {
			return nil, errors.New(status.Convert(err).Message())
		}
		if data = append(data, reply.Data...); !reply.More {
			return data, nil
		}
	}
	return nil, fmt.Errorf("the file exceeds %d bytes", audit.MaxFileBytes)
}
