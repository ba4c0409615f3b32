package redis

import (
	"fmt"

	"github.com/dodona-project/dodona/host/store"
)

// knownRisk returns how this server can lose an acknowledged durable write, with the fix. It
// returns "" if it cannot, and for settings that the server does not report.
func (o *Options) knownRisk(p place, s *server) string {
	switch risk := s.diskRisk(); {
	case risk != "" && !o.ReplicationOnly:
		return risk + ", or rely on replicas alone with store.redis.replication_only (--redis-replication-only)"
	case p.replicas > o.Replicas:
		return fmt.Sprintf("writes wait for %d of its %d replicas, so a failover can lose acknowledged changes; set store.redis.replicas to %[2]d on every host", o.Replicas, p.replicas)
	}
	return ""
}

// diskRisk is the part of knownRisk that concerns the append-only file.
func (s *server) diskRisk() string {
	switch {
	case s.appendOnly != "" && s.appendOnly != "yes":
		return "its append-only file is disabled, so a crash can lose acknowledged changes; set appendonly yes and appendfsync always"
	case s.fsync != "" && s.fsync != "always":
		return fmt.Sprintf("appendfsync is %.16s, so a crash can lose acknowledged changes; set appendfsync always", s.fsync)
	case s.skipsFsync:
		return "no-appendfsync-on-rewrite is yes, so a crash during a rewrite can lose acknowledged changes; set it to no"
	}
	return ""
}

// checkNewCluster rejects a server on which a new cluster would not be durable. The caller holds
// looking.
func (b *backend) checkNewCluster(p place, s *server) error {
	b.assess(p, s)
	if risk := b.risk(); risk != "" {
		return fmt.Errorf("%w: Redis is not durable: %s (a throwaway host can use --dev instead)", store.ErrRefused, risk)
	}
	return nil
}

// risk is the knownRisk of the last inspection, if the store has to be durable.
func (b *backend) risk() string {
	if !b.o.RequireDurable {
		return ""
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.knownRisk
}

func (b *backend) durabilityAlarms() []string {
	if risk := b.risk(); risk != "" {
		return []string{"Redis is not durable: " + risk}
	}
	return nil
}
