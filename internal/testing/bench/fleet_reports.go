package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/attest"
)

type reportFigures struct {
	usage
	clients                 int
	program                 string
	calls, entries          float64 // per second
	drain, rollback         float64 // seconds
	dropped, storeMB        float64
	bytesPerEntry           float64 // of the whole store
	decided, attested, lost float64 // over the whole run, including a kill
}

func fleetReports(store string) ([]row, string, error) {
	services, clients := scaled(100), 10*scaled(100)
	small, large, earlier := reportFigures{clients: clients / 10}, reportFigures{clients: clients}, reportFigures{clients: clients, program: *earlierHost}
	sides := []*reportFigures{&small, &large}
	if earlier.program != "" {
		sides = append(sides, &earlier)
	}
	err := spread(len(sides), 0, func(i int) error {
		return withSite(func(s *site) error { return sides[i].measure(s, store, services) })
	})
	if err != nil {
		return nil, "", err
	}

	smaller := fmt.Sprintf("%d clients", small.clients)
	first, last := large.quarterRSS()
	cost := func(work, unit string, of func(reportFigures) float64) []row {
		rows := []row{{work: work, ours: of(large), peer: of(small), unit: unit, what: smaller}}
		if earlier.program != "" {
			rows = append(rows, row{work: work, ours: of(large), peer: of(earlier), unit: unit, what: "the other host"})
		}
		return rows
	}
	rows := []row{
		{work: "calls", ours: large.calls, peer: small.calls, unit: "/s", what: smaller},
		{work: "peak RSS", ours: large.peakRSS(), peer: small.peakRSS(), unit: "MB", what: smaller},
		{work: "median RSS in the last quarter", ours: last, peer: first, unit: "MB", what: "the first quarter"},
		{work: "audit entries", ours: large.entries, peer: small.entries, unit: "/s", what: smaller},
		{work: "store size", ours: large.storeMB, peer: small.storeMB, unit: "MB", what: smaller},
	}
	rows = slices.Concat(rows,
		cost("host CPU (one core = 100)", "%", func(u reportFigures) float64 { return u.cpu }),
		cost("draining an endpoint", "s", func(u reportFigures) float64 { return u.drain }),
		cost("start of a bad canary until its rollback", "s", func(u reportFigures) float64 { return u.rollback }),
		cost("disk writes", "MB/s", func(u reportFigures) float64 { return u.written }))
	if *fleetPerBatch {
		rows = append(rows, row{work: "store size per audit entry", ours: large.bytesPerEntry, unit: "bytes"})
	}
	if store == "redis" {
		rows = append(rows, cost("Redis commands", "/s", func(u reportFigures) float64 { return u.commands })...)
		rows = append(rows, row{work: "Redis CPU", ours: large.redisCPU, peer: small.redisCPU, unit: "%", what: smaller})
	}
	return rows, fmt.Sprintf("%d services with %d endpoints, residency and 3 flags; %d clients at %d calls/s, each with its own connection. "+
		"Measured for %s, with %.0f report items dropped. "+
		"After `kill -9` and a restart under load, verified attestations counted %.0f of %.0f decisions (a difference of %.0f), with %.0f items dropped in all.\n",
		services, endpointsPerService, clients, callsPerSecond, *fleetDuration, large.dropped,
		large.attested, large.decided, math.Abs(large.attested-large.decided), large.lost), nil
}

func (f *reportFigures) measure(s *site, store string, services int) error {
	s.program = f.program
	if err := s.startServices(store, services); err != nil {
		return err
	}
	t, err := s.startTraffic(services, f.clients)
	if err != nil {
		return err
	}
	time.Sleep(*fleetWarmUp)
	begin, decisions := time.Now(), t.decisions.Load()
	before, err := s.auditEntries(services)
	if err != nil {
		return err
	}
	if f.usage, err = s.measure(fmt.Sprintf("reports-%s-%d", store, f.clients), *fleetDuration); err != nil {
		return err
	}
	elapsed := time.Since(begin).Seconds()
	f.calls, f.dropped = float64(t.decisions.Load()-decisions)/elapsed, t.dropped()
	after, err := s.auditEntries(services)
	if err != nil {
		return err
	}
	f.entries = (after - before) / elapsed
	if f.storeMB, err = s.storeSize(); err != nil {
		return err
	}
	f.bytesPerEntry = f.storeMB * 1e6 / after
	if n := t.failed.Load(); n > 0 {
		return fmt.Errorf("%d picks failed", n)
	}

	t.faulty.Store(true)
	if f.drain, f.rollback, err = s.reactionTimes(min(services, 20)); err != nil {
		return err
	}

	s.server.Kill()
	if err := s.runHost(); err != nil {
		return err
	}
	time.Sleep(3 * time.Second)
	t.stop()
	time.Sleep(2 * time.Second)
	// Clients resend their last reports after a backoff. A lasting difference is a result.
	errBehind := errors.New("not all decisions are attested")
	f.decided = float64(t.decisions.Load())
	err = retry(40*time.Second, 2*time.Second, func(ctx context.Context) (err error) {
		if f.attested, err = s.attestedDecisions(ctx, services); err == nil && f.attested < f.decided {
			return errBehind
		}
		return err
	})
	if f.lost = t.dropped(); errors.Is(err, errBehind) {
		return nil
	}
	return err
}

func (s *site) auditEntries(services int) (float64, error) {
	var sum atomic.Uint64
	err := spread(services, 0, func(i int) error {
		status, err := s.admin.GetStatus(s.ctx, &donav1.GetStatusRequest{Service: serviceName(i)})
		sum.Add(status.GetAuditSequence())
		return err
	})
	return float64(sum.Load()), err
}

// attestedDecisions verifies every service's attestation and adds up its decisions.
func (s *site) attestedDecisions(ctx context.Context, services int) (float64, error) {
	pem, err := os.ReadFile(s.path("data/attestation.pem"))
	if err != nil {
		return 0, err
	}
	key, err := attest.ParseKey(pem)
	if err != nil {
		return 0, err
	}
	var sum atomic.Uint64
	err = spread(services, time.Second, func(i int) error {
		var pages []attest.Page
		for from := uint64(0); from != 0 || pages == nil; {
			reply, err := s.admin.GetAttestation(ctx, &donav1.AttestationRequest{Service: serviceName(i), FromSeq: from})
			if err != nil {
				return err
			}
			var report struct {
				Next uint64 `json:"next_seq"`
			}
			if err := json.Unmarshal(reply.ReportJson, &report); err != nil {
				return err
			}
			pages, from = append(pages, attest.Page{Report: reply.ReportJson, Signature: reply.Signature}), report.Next
		}
		result, err := attest.Verify(pages, attest.Options{Key: key})
		if err != nil {
			return err
		}
		for _, d := range result.Decisions {
			sum.Add(d.Count)
		}
		return nil
	})
	return float64(sum.Load()), err
}
