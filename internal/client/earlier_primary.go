package client

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/routing/mirror"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/digest"
)

// keepPrimary returns the snapshot to use in place of a host's. After a restore, that can have an
// earlier primary than this caller knows, or none. Only the watch calls it.
func (s *Service) keepPrimary(next *mirror.Snapshot) (*mirror.Snapshot, error) {
	if !next.Config().GetConnection().GetTcp() {
		return next, nil
	}
	config := withLaterPrimary(next.Config(), s.lastConfig())
	if config == next.Config() {
		return next, nil
	}
	if own := config.Connection.Primary; own != next.Config().Connection.Primary {
		s.client.opts.Log.Warn("keeping the primary, because the hosts have lost the latest choice", "service", s.name, "primary", own)
	}
	sum := digest.OfSnapshot(config)
	config.Checksum = sum[:]
	return mirror.Full(config)
}

// lastConfig returns the held snapshot or, before the first one, the cached one. It may be nil.
func (s *Service) lastConfig() *donav1.ConfigSnapshot {
	if s.held.snapshot != nil {
		return s.held.snapshot.Config()
	}
	dir := s.client.cache.dir()
	if dir == nil {
		return nil
	}
	kept, err := dir.Load(s.name)
	if err != nil || checkPlace(kept, s.client.opts.CallerRegion) != nil {
		return nil
	}
	return kept.Snapshot.Config()
}

// withLaterPrimary returns next, or a copy with the primary of last.
func withLaterPrimary(next, last *donav1.ConfigSnapshot) *donav1.ConfigSnapshot {
	offered, known := next.GetConnection(), last.GetConnection()
	isEarlier := offered.GetPrimaryEpoch() < known.GetPrimaryEpoch() || offered.GetPrimaryLost()
	if !known.GetTcp() || known.GetBalanced() || !isEarlier {
		return next
	}
	config := proto.CloneOf(next)
	rules := config.Connection
	rules.PrimaryEpoch, rules.PrimaryLost = known.PrimaryEpoch, false
	// Hosts of earlier releases send no epoch, and switch without raising the stored one.
	unordered := offered.PrimaryEpoch == 0
	samePrimary := offered.Primary == known.Primary && !offered.Balanced
	if unordered || samePrimary {
		return config
	}
	rules.Primary, rules.Balanced = known.Primary, false
	rules.PrimarySilentUnixMs = known.PrimarySilentUnixMs
	config.Plan, config.LastResort = nil, nil
	allowed := next.GetResidency().GetAllowedRegions() // includes the caller's boundary
	config.Endpoints = slices.DeleteFunc(proto.CloneOf(last).Endpoints, func(e *donav1.Endpoint) bool {
		forbidden := len(allowed) > 0 && !slices.Contains(allowed, e.Region)
		return forbidden || rules.MtlsRequired && !e.Mtls
	})
	return config
}
