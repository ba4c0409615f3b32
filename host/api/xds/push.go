package xds

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// splitBytes keeps responses below the clients' default limit of 4 MiB.
	splitBytes = 2 << 20
	// warmTimeout is how long new routes wait for a client to load their clusters.
	warmTimeout = 10 * time.Second
)

// push sends the resources that differ from what the client was last sent.
func (st *stream) push() error {
	for k := range kinds {
		if err := st.pushKind(k); err != nil {
			return err
		}
	}
	for _, t := range st.targets {
		applied, rejected := t.config != nil, ""
		for _, w := range t.watches {
			applied, rejected = applied && w.current == t.config && w.unacked == 0, cmp.Or(rejected, w.rejected)
		}
		if applied || rejected != "" {
			st.Feeds.Applied(t.service, t.client, t.version, rejected)
		}
		if applied && rejected == "" {
			st.Watchers.Confirm(t.service, st.node, t.version)
			st.Presence.Confirm(st.Caller, t.service, t.version)
		}
	}
	return nil
}

func (st *stream) pushKind(k kind) error {
	if k.fullState() && slices.ContainsFunc(st.watches[k], func(w *watch) bool { return w.target.config == nil }) {
		return nil
	}
	var response Response
	size := 0
	for _, w := range st.watches[k] {
		if c := w.target.config; c == nil || c == w.current {
			continue
		}
		r := st.render(k, w)
		if r.digest == w.digest {
			continue
		}
		if size += len(r.data); size > splitBytes && !k.fullState() {
			if err := st.send(k, response); err != nil {
				return err
			}
			response, size = nil, len(r.data)
		}
		w.digest, w.unacked, response = r.digest, st.nonce+1, append(response, r.data)
	}
	if k.fullState() && len(response) > 0 {
		response = response[:0]
		for _, w := range st.watches[k] {
			response = append(response, st.render(k, w).data)
		}
	}
	return st.send(k, response)
}

// render returns the resource that a watch should have now. It marks the watch as
// current unless that is an intermediate version.
func (st *stream) render(k kind, w *watch) resource {
	t, key := w.target, resourceKey{kind: k, name: w.name, legacy: st.legacy}
	if k == eds && slices.ContainsFunc(t.config.plan.GetZonePlans(), func(z *donav1.ZonePlan) bool { return z.Zone == t.zone }) {
		key.zone = t.zone
	}
	if k == rds {
		if routes, needed := st.warmUp(w, key); needed {
			return routes
		}
		t.routed, t.warmUntil = t.config, time.Time{}
	}
	w.current = t.config
	return t.config.resource(key)
}

// warmUp returns the old routes, with references to the clusters of the new ones, until
// the client has loaded them. grpc-go can fail calls if one update both adds a cluster and
// routes to it. The old routes are safe meanwhile: their endpoints are updated without delay.
func (st *stream) warmUp(w *watch, key resourceKey) (routes resource, needed bool) {
	t := w.target
	if t.routed == nil {
		return routes, false
	}
	old := t.routed.routedVariants()
	added := slices.DeleteFunc(t.config.routedVariants(), func(variant string) bool { return slices.Contains(old, variant) })
	if len(added) == 0 {
		return routes, false
	}
	if t.warmUntil.IsZero() {
		t.warmUntil = time.Now().Add(warmTimeout)
		time.AfterFunc(warmTimeout, func() { st.update(st.ctx, func() error { return nil }) })
	}
	key.warm = strings.Join(added, " ")
	routes = t.routed.resource(key)
	loading := w.digest != routes.digest || w.unacked != 0 || slices.ContainsFunc(append(old, added...), func(variant string) bool {
		endpoints := st.find(eds, t.config.clusterName(variant))
		return endpoints == nil || endpoints.unacked != 0
	})
	return routes, loading && time.Now().Before(t.warmUntil)
}

func (st *stream) send(k kind, resources Response) error {
	if len(resources) == 0 {
		return nil
	}
	st.nonce++
	rest := encode(&discoveryv3.DiscoveryResponse{TypeUrl: typeURLs[k], VersionInfo: st.versionInfo(), Nonce: strconv.FormatUint(st.nonce, 10)})
	st.blocked.Reset(sendTimeout)
	defer st.blocked.Stop()
	return st.Stream.SendMsg(append(resources, rest))
}
