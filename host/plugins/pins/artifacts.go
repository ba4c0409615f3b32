package pins

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/plugins/external"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const peerReadTimeout = 20 * time.Second

// Upload stores a chunk of an artifact that a trusted manifest lists.
func (s *Service) Upload(req *donav1.UploadPluginArtifactRequest) (complete bool, err error) {
	m, err := s.verify(req.Plugin)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(m.Artifacts, func(a *donav1.PluginArtifact) bool { return a.Digest == req.Digest })
	if i < 0 {
		return false, refusal.Field("digest", "is not in the signed manifest")
	}
	if complete, err = s.Dir.Upload(m.Artifacts[i], req.Offset, req.Data); errors.Is(err, external.ErrArtifact) {
		return false, refusal.New(refusal.Invalid, "%v", err)
	} else if err != nil {
		return false, refusal.New(refusal.Precondition, "host %s cannot store the artifact: %v", s.HostID, err)
	}
	return complete, nil
}

// ReadArtifact implements external.Cluster. It reads from this host, or else from another.
func (s *Service) ReadArtifact(ctx context.Context, digest string, offset int64) ([]byte, error) {
	data, err := s.Dir.Read(digest, offset)
	if len(data) > 0 {
		return data, nil
	}
	var hosts []*statev1.HostRecord
	if err := s.Store.View(ctx, func(tx store.ReadTx) (err error) { hosts, err = s.Hosts(tx, hostSilence); return err }); err != nil {
		return nil, err
	}
	last := s.lastPeer.Load()
	if i := slices.IndexFunc(hosts, func(h *statev1.HostRecord) bool { return last != nil && h.Id == *last }); i > 0 {
		hosts[0], hosts[i] = hosts[i], hosts[0]
	}
	for _, h := range hosts {
		data, failed := s.readPeer(ctx, h.Grpc, &donav1.ReadPluginArtifactRequest{Digest: digest, Offset: offset})
		if len(data) > 0 {
			s.lastPeer.Store(&h.Id)
			return data, nil
		} else if failed != nil {
			err = fmt.Errorf("host %s at %s: %w", h.Id, h.Grpc, failed)
		}
	}
	if err != nil {
		return nil, refusal.New(refusal.Unavailable, "%v", err)
	}
	return nil, nil
}

func (s *Service) readPeer(ctx context.Context, address string, req *donav1.ReadPluginArtifactRequest) ([]byte, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(s.PeerCredentials), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, peerReadTimeout)
	defer cancel()
	reply, err := donav1.NewClusterPluginsClient(conn).ReadPluginArtifact(ctx, req)
	return reply.GetData(), err
}

// readablePins returns the pins, or none if the store is unavailable, which has its own alarm.
func (s *Service) readablePins(ctx context.Context) (pins []*donav1.PluginPin) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = s.Store.View(ctx, func(tx store.ReadTx) (err error) { pins, _, err = Load(tx); return err })
	return pins
}

// Pinned reports whether a plugin is pinned for the cluster. If this host does not trust its key,
// untrusted says so. s may be nil.
func (s *Service) Pinned(ctx context.Context, kind, name string) (pinned bool, untrusted string) {
	if s == nil {
		return false, ""
	}
	for _, pin := range s.readablePins(ctx) {
		active := pin.Current != nil && !pin.Removed
		if active && pin.Kind == kind && pin.Name == name {
			return true, s.Dir.Untrusted([]*donav1.PluginPin{pin})
		}
	}
	return false, ""
}

// Untrusted describes the pinned plugins whose key this host does not trust. s may be nil.
func (s *Service) Untrusted(ctx context.Context) string {
	if s == nil {
		return ""
	}
	return s.Dir.Untrusted(s.readablePins(ctx))
}

// MissingArtifacts describes the pinned plugins that a backup of this host lacks. s may be nil.
func (s *Service) MissingArtifacts(ctx context.Context) (lines []string) {
	if s == nil {
		return nil
	}
	for _, pin := range s.readablePins(ctx) {
		m, _ := lock.ParseManifest(pin.Current) // nil for a removal
		if slices.ContainsFunc(m.GetArtifacts(), func(a *donav1.PluginArtifact) bool { return s.Dir == nil || s.Dir.CheckUploaded(a) != nil }) {
			lines = append(lines, fmt.Sprintf("this host lacks the files of cluster plugin %s %s; check plugins.signing_keys_file, or install it again", m.Name, m.Version))
		}
	}
	return lines
}
