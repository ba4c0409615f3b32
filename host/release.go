package host

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol"
)

// maxReleaseWarnings keeps the trailer below the size limits of clients and proxies.
const maxReleaseWarnings = 10

// releaseStore returns the operation behind dona store release. Its warnings go to the log, and to
// a gRPC caller in the trailer.
func (h *Host) releaseStore(control *api.ControlPlane) func(ctx context.Context, actor, note string) (bool, error) {
	return func(ctx context.Context, actor, note string) (bool, error) {
		ruleWarnings, err := h.rules.ReviewAll(ctx)
		if err != nil {
			return false, err
		}
		if err := h.pauseRestored(ctx); err != nil {
			return false, err
		}
		released, err := h.store.Cluster.Release(ctx, actor, note)
		if err != nil || !released {
			return released, err
		}
		h.alarms.Clear(rewindAlarm)
		if err := h.rules.Released(ctx); err != nil {
			h.log.Warn("cannot clear the list of restored rules", "error", err)
		}
		warnings, err := unservedWeights(ctx, control)
		if err != nil {
			h.log.Warn("cannot compare the weights with the running variants", "error", err)
			warnings = append(warnings, "the weights of some services were not checked; run dona status for each")
		}
		for _, warning := range warnings {
			h.log.Warn("released the store", "warning", warning)
		}
		if more := len(warnings) - maxReleaseWarnings; more > 0 {
			warnings = append(warnings[:maxReleaseWarnings], fmt.Sprintf("%d more warnings are in the host's log", more))
		}
		for _, warning := range ruleWarnings {
			h.log.Warn("released the store", "warning", warning)
		}
		_ = grpc.SetTrailer(ctx, metadata.MD{protocol.WarningKey: append(ruleWarnings, warnings...)}) // fails for a call over HTTP
		return true, nil
	}
}

// pauseRestored runs before clients get restored data. A corrupt rollout does not keep the host from serving.
func (h *Host) pauseRestored(ctx context.Context) error {
	err := h.planes.recovery.Run(ctx)
	if err == nil || h.isTransient(err) {
		return err
	}
	h.log.Error("cannot pause a restored rollout; will retry", "error", err)
	return nil
}

// unservedWeights describes each service whose weights name no running variant.
func unservedWeights(ctx context.Context, control *api.ControlPlane) (warnings []string, err error) {
	var services []string
	err = control.Store.View(ctx, func(tx store.ReadTx) (err error) {
		services, err = control.Plane.Services(tx)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, service := range services {
		var named, running []string
		err := control.Store.View(ctx, func(tx store.ReadTx) (err error) {
			named, err = weightedVariants(tx, control, service)
			if err != nil || len(named) == 0 {
				return err
			}
			running, err = runningVariants(tx, control, service)
			return err
		})
		if err != nil {
			return warnings, err
		}
		served := slices.ContainsFunc(named, func(variant string) bool { return slices.Contains(running, variant) })
		if served || len(named) == 0 {
			continue
		}
		remedy := "start an instance, or wait for one to reconnect"
		if len(running) > 0 {
			remedy = fmt.Sprintf("start one, or give the traffic to %s with dona rollout weights", strings.Join(running, " or "))
		}
		warnings = append(warnings, fmt.Sprintf("the weights of %s send requests to %s, but no such instance is connected and free of a quarantine, so requests can fail; %s",
			service, strings.Join(named, " and "), remedy))
	}
	return warnings, nil
}

// weightedVariants lists the variants that have a share or are on standby.
func weightedVariants(tx store.ReadTx, control *api.ControlPlane, service string) (variants []string, err error) {
	weights, _, err := control.Plane.Weights(tx, service)
	for _, w := range weights.GetWeights() {
		if w.Weight > 0 || w.BasisPoints > 0 || w.Standby {
			variants = append(variants, w.Variant)
		}
	}
	return variants, err
}

// runningVariants lists the variants that are not quarantined and have an endpoint that is known to be
// alive. A restored store also lists the endpoints of its backup, until they expire.
func runningVariants(tx store.ReadTx, control *api.ControlPlane, service string) (running []string, err error) {
	variants, err := control.Plane.Variants(tx, service)
	if err != nil {
		return nil, err
	}
	quarantine, err := control.Plane.Quarantined(tx, service)
	if err != nil {
		return nil, err
	}
	for _, q := range quarantine.Variants {
		variants = slices.DeleteFunc(variants, func(variant string) bool { return variant == q.Variant })
	}
	for _, variant := range variants {
		instances, err := control.Plane.Instances(tx, service, variant)
		if err != nil {
			return nil, err
		}
		var registered []string
		synced := false // such an endpoint sends no heartbeats
		for _, instance := range instances {
			switch {
			case instance.GetDraining():
			case instance.GetSource() != "":
				synced = true
			default:
				registered = append(registered, instance.GetEndpoint().GetId())
			}
		}
		heard, err := control.Sessions.Heard(tx, service, registered)
		if err != nil {
			return nil, err
		}
		if synced || len(heard) > 0 {
			running = append(running, variant)
		}
	}
	return running, nil
}
