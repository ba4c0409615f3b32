package audit

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

var (
	flagKeys     = "flag rollout_percent rollout_variant disabled rules rules_sha256 type default_variant definition_sha256 server_only action changed previous_percent"
	rolloutKeys  = "id step percent from_percent requests errors missing check value bound cause verified reason config_version canary stable plugin plugin_version plugin_digest detail deferred advisory"
	endpointKeys = "endpoint_id variant region reason"
	regionKeys   = "region boundary networks created previous_boundary previous_networks forced reason"
	pluginKeys   = "plugin_kind name version digest generation reason exit stderr_sha256 key_id"
)

// kinds is every kind of entry and the keys its detail may have. A kind or key
// without a place here is refused, so that nothing unforeseen (a token, a raw
// unit) slips into a log that is never rewritten.
var kinds = func() map[string][]string {
	m := map[string][]string{}
	for kind, keys := range map[string]string{
		"flag.set":            flagKeys,
		"flag.delete":         flagKeys,
		"flag.exposure":       "flag variant reason config_version count others others_count from_ms to_ms",
		"flag.history.delete": "flag reason",
		"rollout.start": "id canary stable steps step_seconds max_error_percent min_requests queries supersede retry max_latency_ms max_latency_ratio compare_stable failure_statuses success_statuses " +
			"latency_percentile max_crashes hang_seconds progress_deadline_seconds abort_on_deadline reshuffle warmup_seconds routes no_traffic min_capacity_percent auto standby_seconds evidence_wait_seconds " +
			"rehearse rehearse_paths rehearse_exclude accept explore explore_pages explore_login bake_seconds inspect",
		"weights.set":           "weights reason",
		"rollout.step":          rolloutKeys,
		"rollout.redraw":        rolloutKeys,
		"rollout.hold":          rolloutKeys,
		"rollout.resume":        rolloutKeys,
		"rollout.pause":         rolloutKeys,
		"rollout.promote":       rolloutKeys,
		"rollout.rollback":      rolloutKeys,
		"rollout.abort":         rolloutKeys,
		"rollout.supersede":     rolloutKeys,
		"variant.retire":        "variant reason",
		"variant.trial":         "variant percent reason",
		"variant.sync":          "stable canary image settings rejected",
		"difference.accept":     "id variant differences reason",
		"tests.start":           "id variant attempt endpoint_id stable_endpoint_id",
		"preview.create":        "id variant",
		"quarantine.lift":       "variant reason",
		"quarantine.restore":    "variant reason",
		"policy.set":            "changed allowed_regions rule_id strategy probe hold_new_variants audit_per_batch last_resort reporters upstream_timeout_ms cross_boundary primary_by_probe open_paths",
		"plaintext.set":         "allowed ports reason",
		"primary.set":           "endpoint_id previous callers reason",
		"region.set":            regionKeys,
		"region.delete":         regionKeys,
		"boundary.exception":    "service granted",
		"call.flow":             "caller caller_region caller_source boundary endpoint_region endpoint_source result count failed open first_ms last_ms from_ms to_ms",
		"residency.gap":         "reason caller caller_region count longest_ms instance boundary risk first_ms last_ms from_ms to_ms",
		"caller.forget":         "count callers reason",
		"endpoint.register":     endpointKeys + " address identity region_source",
		"endpoint.gone":         endpointKeys,
		"call.decision":         "decision allowed_regions endpoint_id endpoint_region rule_id config_version count note from_ms to_ms",
		"stats.gap":             "reporter_id missing reason from_ms to_ms",
		"xds.callers":           "callers note from_ms to_ms",
		"audit.expire":          "chain first_seq last_seq last_hash",
		"check.run":             "checks",
		"plugin.start":          pluginKeys,
		"plugin.crash":          pluginKeys,
		"plugin.quarantine":     pluginKeys,
		"plugin.reload":         pluginKeys,
		"plugin.reload_request": pluginKeys,
		"plugin.reload_failure": pluginKeys,
		"plugin.reject":         pluginKeys,
		"plugin.reset":          pluginKeys,
		"plugin.trial":          pluginKeys,
		"plugin.pin":            pluginKeys,
		"plugin.unpin":          pluginKeys,
		"clock.step":            "delta_ms",
		"log.recovered":         "dropped",
		"store.adopt":           "reason found generation from_ms to_ms",
		"store.release":         "reason generation",
		"store.replicas":        "from to replication_only",
		"attestation.issued":    "chain first_seq last_seq",
		"artifact.register":     "id version digest",
		"release.create":        "id number artifact_id variant",
		"artifact.delete":       "id version digest reason",
		"release.delete":        "id number artifact_id variant reason",
		"service.apply":         "changed reason",
		"service.delete":        "complete reason",
		"apitoken.create":       "token_id name role services not_after_ms server_flags",
		"apitoken.revoke":       "token_id name reason",
		"deployment.start":      "id release_id strategy state reason",
		"deployment.end":        "id release_id strategy state reason",
		"ingress.set":           "host path_prefix allowed_regions",
		"ingress.delete":        "host path_prefix allowed_regions",
		"shared.set":            "consumers allowed_regions",
		"shared.delete":         "consumers allowed_regions",
		"person.access":         "person endpoint_id access_ms",
		"svid.issue":            "spiffe_id serial not_after_ms via asked",
		"svid.revoke":           "spiffe_id reason",
		"svid.reinstate":        "spiffe_id",
		"token.create":          "token_id uses spiffe_id not_after_ms",
		"token.revoke":          "token_id reason",
		"ca.rollover":           "step key_id",
		"pool.config":           "revision changed",
		"pool.routing":          "name enabled",
		"pool.upstream":         "name enabled",
		"pool.import":           "added rejected",
		"pool.proxy":            "proxy_id action",
		"pool.forget":           "count members",
		"pool.drain":            "proxy_id worker_id assignment_epoch state",
		"pool.extract":          "extraction_id count proxy_ids",
	} {
		m[kind] = strings.Fields(keys)
	}
	total := strings.Fields(residency.TotalKeys)
	m[residency.KindTotalFlows] = slices.Concat(total, m[residency.KindFlow])
	m[residency.KindTotalGaps] = slices.Concat(total, m[residency.KindGap])
	m[residency.KindTotalChange] = slices.Concat(total, strings.Fields(residency.ChangeKeys),
		m[residency.KindRegionSet], m[residency.KindRegionDelete], m[residency.KindException], m[residency.KindForget])
	return m
}()

func check(chain string, e Entry) error {
	refuse := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s in chain %s: %s", ErrRefused, limits.Quote(e.Kind), limits.Quote(chain), fmt.Sprintf(format, args...))
	}
	keys, known := kinds[e.Kind]
	if !known {
		return refuse("unknown kind")
	}
	if !isClusterChain(chain) && limits.Service(chain) != nil {
		return refuse("the chain is neither a service nor @host, @pool or @totals")
	}
	if strings.HasPrefix(e.Kind, "total.") != (chain == TotalsChain) {
		return refuse("@totals has all totals, and nothing else")
	}
	if e.Actor == "" || !utf8.ValidString(e.Actor) {
		return refuse("the actor is empty or not valid UTF-8")
	}
	for key, value := range e.Detail {
		if !slices.Contains(keys, key) {
			return refuse("detail %s is not one of %s", limits.Quote(key), strings.Join(keys, ", "))
		}
		if !utf8.ValidString(value) {
			return refuse("detail %s is not valid UTF-8", key)
		}
	}
	for _, ev := range e.Evidence {
		if len(ev.Data) > MaxEvidence {
			return refuse("evidence %s is too large: %d bytes, maximum %d", limits.Quote(ev.Kind), len(ev.Data), MaxEvidence)
		}
		if ev.Kind == "" || !utf8.ValidString(ev.Kind) {
			return refuse("the evidence kind is empty or not valid UTF-8")
		}
	}
	return nil
}
