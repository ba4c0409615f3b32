package pool

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/pooldigest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// maxNamedWorkers limits the IDs in one message.
const maxNamedWorkers = 10

// omitUnaccepted removes the optional fields that a worker's checksum does not cover, because
// it would reject the whole snapshot.
func omitUnaccepted(s *controlplanev1.WorkerSnapshot, req *controlplanev1.WatchSnapshotsRequest) {
	changed := false
	if !req.AcceptBans {
		for _, r := range s.Routings {
			changed = changed || len(r.BanStatuses) > 0 || r.BanDuration != nil
			r.BanStatuses, r.BanDuration = nil, nil
		}
	}
	if !req.AcceptSites {
		for _, r := range s.Routings {
			changed = changed || r.PerSite != nil
			r.PerSite = nil
		}
		for _, p := range s.Proxies {
			changed = changed || len(p.DeniedSites) > 0
			p.DeniedSites = nil
		}
	}
	if changed {
		sum := pooldigest.OfSnapshot(s)
		s.Checksum = sum[:]
	}
}

// unlimitedWorkers lists the connected workers that do not enforce perSite.
func unlimitedWorkers(have *published, crews []*crew, now int64) (ids []string) {
	for _, c := range crews {
		watching := c.sent.StreamId != "" && ownership.Live(have.times, c.worker, c.runtime, now)
		if watching && !c.sent.AcceptSites {
			ids = append(ids, c.id)
		}
	}
	return ids
}

// ignoredRates describes the limits that these workers do not enforce.
func ignoredRates(config *poolconfig.Config, workers []string) (problems []string) {
	if len(workers) == 0 {
		return nil
	}
	names := strings.Join(workers[:min(len(workers), maxNamedWorkers)], ", ")
	if more := len(workers) - maxNamedWorkers; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	for _, r := range config.Routings {
		if r.Enabled && r.PerSite.Requests > 0 {
			problems = append(problems, fmt.Sprintf("routing %s has perSite %s, but these gateways ignore it until you upgrade them: %s", r.Name, r.PerSite, names))
		}
	}
	return problems
}

// rateWarnings is ignoredRates for a document that is about to be published. It has its own
// transaction, so that the workers' reports cannot conflict with the publication.
func (p *Pool) rateWarnings(ctx context.Context, next *poolconfig.Config) (warnings []string, err error) {
	if !slices.ContainsFunc(next.Routings, func(r poolconfig.Routing) bool { return r.PerSite.Requests > 0 }) {
		return nil, nil
	}
	err = p.o.Store.View(ctx, func(tx store.ReadTx) error {
		have, err := p.lookUp(tx)
		if err != nil || have == nil {
			return err
		}
		crews, err := loadCrews(tx)
		warnings = ignoredRates(next, unlimitedWorkers(have, crews, tx.Now().UnixMilli()))
		return err
	})
	return warnings, err
}
