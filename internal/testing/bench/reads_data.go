package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	instancesPerService = 3
	rolloutEvery        = 20 // services
	poolUpstreams       = 10
	populateLimit       = 5 * time.Minute
)

// The services that growServices takes to a limit.
var endpointsService, flagsService, segmentService, auditService = serviceName(0), serviceName(1), serviceName(2), serviceName(3)

func (b *readsBench) startReadsHost(store string) (err error) {
	lists := filepath.Join(b.dir, "lists")
	if err := os.Mkdir(lists, 0o700); err != nil {
		return err
	}
	if err := b.startHost("--pool-lists-dir", lists, "--store", store, "--debug-socket", filepath.Join(b.dir, "debug.sock")); err != nil {
		return err
	}
	if b.conn, err = grpc.NewClient(b.host, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return err
	}
	return b.until("the host", func() error {
		_, _, err := b.execute("", b.dona("services"))
		return err
	})
}

func serviceDocument(i int) string {
	return fmt.Sprintf(`---
service: %[1]s
segments:
  staff:
    match: ['email ends_with @example.com']
flags:
  dark-mode:
    type: bool
    match: ['segment(staff) -> true']
    percent: 20%%
  page-size:
    type: number
    default: 20
    match: ['country in CH,DE and plan = pro -> 50']
  recommendations:
    type: bool
    owner: search team
ingress:
  - host: %[1]s.example.com
`, serviceName(i))
}

// syncEndpoints adds endpoints that need no heartbeats. Nothing connects to their addresses.
func (b *readsBench) syncEndpoints(service, variant string, first, n int) error {
	var all []*donav1.SyncedEndpoint
	for i := first; i < first+n; i++ {
		all = append(all, &donav1.SyncedEndpoint{Id: fmt.Sprint("pod-", i), Address: fmt.Sprintf("127.1.%d.%d:9000", i>>8, i&255), Variant: variant, Region: "eu-west"})
	}
	for batch := range slices.Chunk(all, limits.SyncChanges) {
		if err := b.sync(&donav1.SyncEndpointsRequest{Service: service, Put: batch}); err != nil {
			return err
		}
	}
	return nil
}

func (b *readsBench) sync(request *donav1.SyncEndpointsRequest) error {
	request.Source = "bench"
	_, err := donav1.NewEndpointSyncClient(b.conn).SyncEndpoints(context.Background(), request)
	return err
}

// addServices fills the host. Every twentieth service has a rollout.
func (b *readsBench) addServices() error {
	const appliers, perApply = 4, 250 // concurrent applies share their writes to the disk
	documents := make([]string, limits.Services)
	for i := range documents {
		documents[i] = serviceDocument(i)
	}
	if _, err := b.file("all.yaml", strings.Join(documents, "")); err != nil {
		return err
	}
	if err := spread(appliers, 0, func(i int) error {
		const share = limits.Services / appliers
		for part := range slices.Chunk(documents[i*share:(i+1)*share], perApply) {
			if err := b.applyFile(fmt.Sprint("part-", i), strings.Join(part, "")); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return err
	}
	control := donav1.NewControlPlaneClient(b.conn)
	return spread(limits.Services, 0, func(i int) error {
		service := serviceName(i)
		if err := b.syncEndpoints(service, "v1", 0, instancesPerService); err != nil || i%rolloutEvery != 0 {
			return err
		}
		_, err := control.StartRollout(context.Background(), &donav1.StartRolloutRequest{
			Service: service, StableVariant: "v1", CanaryVariant: "v2", Steps: []uint32{10, 100}, StepSeconds: 3600,
		})
		if err != nil {
			return err
		}
		return b.syncEndpoints(service, "v2", instancesPerService, 1)
	})
}

// applyFile writes NAME.yaml and applies it.
func (b *readsBench) applyFile(name, text string) error {
	if _, err := b.file(name+".yaml", text); err != nil {
		return err
	}
	_, _, err := b.execute("", b.dona("apply -f "+name+".yaml"))
	return err
}

func (b *readsBench) growServices() error {
	const existingFlags, listedIDs, auditEntries = 4, 100_000, 50_000
	first := instancesPerService + 1
	if err := b.syncEndpoints(endpointsService, "v1", first, limits.EndpointsPerService-first); err != nil {
		return err
	}
	var flags, ids strings.Builder
	for i := range limits.FlagsPerService - existingFlags {
		fmt.Fprintf(&flags, "  feature-%d: {type: bool, percent: 20%%, match: ['country in CH,DE -> true']}\n", i)
	}
	if err := b.applyFile(flagsService, "service: "+flagsService+"\nflags:\n"+flags.String()); err != nil {
		return err
	}
	for i := range listedIDs {
		fmt.Fprintf(&ids, "%08x-aaaa-4bbb-8ccc-%012x\n", i, i)
	}
	if _, err := b.file("ids.txt", ids.String()); err != nil {
		return err
	}
	if err := b.applyFile(segmentService, "service: "+segmentService+"\nsegments:\n  listed:\n    match: ['@unit in_file ids.txt']\n"); err != nil {
		return err
	}
	return b.growAudit(auditEntries)
}

// growAudit replaces endpoints. Each arrival and each departure is an entry.
func (b *readsBench) growAudit(entries int) error {
	const first = instancesPerService
	var ids []string
	for i := range limits.SyncChanges {
		ids = append(ids, fmt.Sprint("pod-", first+i))
	}
	for range entries / (2 * len(ids)) {
		if err := b.syncEndpoints(auditService, "v1", first, len(ids)); err != nil {
			return err
		}
		if err := b.sync(&donav1.SyncEndpointsRequest{Service: auditService, Remove: ids}); err != nil {
			return err
		}
	}
	status, err := donav1.NewControlPlaneClient(b.conn).GetStatus(context.Background(), &donav1.GetStatusRequest{Service: auditService})
	if err == nil && status.AuditSequence < uint64(entries) {
		return fmt.Errorf("the audit log has %d entries, want %d", status.AuditSequence, entries)
	}
	return err
}

// addPool adds full upstreams. Checks are off and there is no gateway, so nothing connects to them.
func (b *readsBench) addPool() error {
	document := "cluster: {id: default}\nupstreams:\n"
	for n := range poolUpstreams {
		var list strings.Builder
		for i := range limits.ProxiesPerUpstream {
			fmt.Fprintf(&list, "127.%d.%d.%d:9000\n", n+1, i>>8, i&255)
		}
		name := fmt.Sprint("vendor-", n)
		if err := os.WriteFile(filepath.Join(b.dir, "lists", name), []byte(list.String()), 0o600); err != nil {
			return err
		}
		document += fmt.Sprintf("  - {name: %s, protocol: http, source: {type: file, path: %[1]s}, allowAddresses: [loopback], check: {basic: false}}\n", name)
	}
	b.pool = controlplanev1.NewPoolAdminClient(b.conn)
	if err := b.publish(document); err != nil {
		return err
	}
	return retry(populateLimit, time.Second, func(ctx context.Context) error {
		reply, err := b.pool.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
		listed := 0
		for _, upstream := range reply.GetUpstreams() {
			listed += int(upstream.ByState["NEW"])
		}
		if err == nil && listed < poolUpstreams*limits.ProxiesPerUpstream {
			return fmt.Errorf("only %d proxies are listed", listed)
		}
		return err
	})
}
