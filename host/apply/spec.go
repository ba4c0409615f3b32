package apply

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/internal/spec/strict"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A spec is the configuration of one service, from a file or from the store. Nil means
// omitted or invalid.
type spec struct {
	service, variant, from string

	residency           *donav1.ResidencyPolicy
	crossBoundary       *bool
	plaintext           *bool
	strategy, probe     *plugin
	hold, auditPerBatch *bool
	reporters           *[]string
	openPaths           *[]string
	lastResort          *bool
	upstreamTimeoutMs   *uint32
	segments, flags     map[string]*flag
	killSwitches        []string // see killSwitchesKey; empty in the store's spec
	ingress             []*donav1.Ingress
	sharing             *donav1.SharedService
	rollout             *donav1.StartRolloutRequest
}

type plugin struct {
	name   string
	config *structpb.Struct
}

// Plugin names that reset a setting.
const (
	defaultStrategy = "default"
	noProbe         = "none"
)

func newSpec() *spec { return &spec{segments: map[string]*flag{}, flags: map[string]*flag{}} }

// Schema returns the JSON Schema of a document, which has either a service or regions.
func Schema() ([]byte, error) {
	s := object(allFields()).schema()
	delete(s, "required")
	s["if"] = schema{"required": []string{regionsKey}}
	s["then"] = schema{"propertyNames": schema{"pattern": `^(regions|\$schema|x-.*)$`}}
	s["else"] = schema{"required": []string{"service"}}
	s["$schema"], s["title"] = "http://json-schema.org/draft-07/schema#", "Dodona service"
	s["patternProperties"] = schema{"^x-": schema{"description": "Holds YAML anchors."}}
	return json.MarshalIndent(s, "", "  ")
}

// allFields returns the keys of both kinds of document.
func allFields() []field {
	return append(newSpec().codec().shape().fields, regionsField(nil))
}

func schemaField() field {
	return field{"$schema", text(new(string), nil), "Location of the JSON Schema, for editors."}
}

func (s *spec) codec() codec {
	return object([]field{
		schemaField(),
		{"service", text(&s.service, limits.Service).with(required), "Name of the service: up to 63 lowercase letters, digits and inner hyphens. Applying the file creates a service that does not exist."},
		{"variant", text(&s.variant, limits.Name).with(notNull), "The variant (version) that should serve. Changing it starts a rollout. Omit it with `rollout.auto`, or each apply returns to this variant."},
		{observedKey, text(new(string), nil), "Written by `dona export`. While `variant` is unchanged, the file does not undo later automatic rollouts."},
		{"from", text(&s.from, limits.Name), "The variant that `variant` replaces. Required only while several variants serve without weights."},
		{"policy", object([]field{
			{"residency", optional(&s.residency, residencyCodec).with(notNull), "Restricts traffic to the endpoints in some regions. Requires the admin role. Default: any region."},
			{"cross_boundary", optional(&s.crossBoundary, boolean), "Lets callers inside a boundary use this service's endpoints outside it. Setting or removing it requires the admin role."},
			{"plaintext", optional(&s.plaintext, boolean), "`true` lets the service's mTLS ports accept callers without mTLS. `false` also keeps all traffic from endpoints without it. Requires the admin role. If you omit the key, the stored value is kept, even with `--prune`. Default: `false` if its first endpoint has mTLS. Otherwise its mTLS ports refuse plaintext, and its other endpoints serve."},
			{"open_paths", optional(&s.openPaths, openPathsCodec), "The exact paths that anyone may read from the ports of `--mtls`, for probes and metrics. Requires the admin role while those ports refuse plaintext. Default: none."},
			{"strategy", optional(&s.strategy, pluginCodec), "The load-balancing plugin: its name, or a mapping with `plugin` and `config`. The name `default` resets it. Default: `least-connections`. An admin's change of it starts or ends the balancing of a TCP service."},
			{"probe", optional(&s.probe, pluginCodec), "The plugin with which the hosts check the health of each endpoint: its name, or a mapping with `plugin` and `config`. The name `none` removes it."},
			{"hold_new_variants", optional(&s.hold, boolean), "Gives a new variant no traffic until a rollout, a weight or a flag selects it. With `false`, all variants share the traffic while the service has no weights. `rollout.auto` requires it. Default: `true`."},
			{"last_resort", optional(&s.lastResort, boolean), "If a request has no eligible endpoint, sends it to another variant, or to an endpoint that is unhealthy or has stopped sending heartbeats. Default: `true`."},
			{"upstream_timeout", optional(&s.upstreamTimeoutMs, timeoutCodec), "How long `dona proxy` waits for an endpoint before it responds 504. The proxy's own `--upstream-timeout` takes precedence. If you omit the key, the stored value is kept, even with `--prune`. Default: `60s`."},
			{"reporters", optional(&s.reporters, reportersCodec), "The calling services whose reports count toward rollouts. An empty list means all callers. Default: all callers."},
			{"audit_per_batch", optional(&s.auditPerBatch, boolean), "Writes an audit entry for each report of a caller, instead of one summary per interval. Requires the admin role."},
		}), "Data residency, load balancing, health checks and failover."},
		{"segments", named(s.segments, limits.FlagsPerService, segmentCodec), "Reusable groups of users, by name."},
		{killSwitchesKey, killSwitchesCodec(&s.killSwitches), "Written by `dona export`. If this file disables one of these flags, files can enable it only with `--enable`."},
		{"flags", named(s.flags, limits.FlagsPerService, flagCodec), "Feature flags, by name."},
		{"ingress", messages(&s.ingress, limits.IngressesPerService, ingressCodec), "The host names and paths that `dona proxy` routes to this service. Requires the admin role."},
		{"sharing", optional(&s.sharing, sharingCodec).with(notNull), "Limits which services may discover and call this one. Requires the admin role. Default: none for a TCP service, and otherwise all."},
		{"rollout", optional(&s.rollout, templateCodec), "How a new variant is released, when `variant` changes or, with `auto`, when one registers."},
	})
}

func timeoutCodec(ms *uint32) codec { return duration(ms, time.Millisecond, limits.MaxUpstreamTimeout) }

func reportersCodec(p *[]string) codec { return set(p, limits.ConsumersPerService, limits.Service) }

func openPathsCodec(p *[]string) codec { return set(p, limits.OpenPathsPerService, limits.OpenPath) }

func regions(p *[]string) codec { return set(p, limits.RegionsPerRule, limits.Name) }

func atLeastOne(v strict.Value) {
	if len(v.Node().Content) == 0 {
		v.Refuse("must have at least one item")
	}
}

func residencyCodec(r *donav1.ResidencyPolicy) codec {
	return object([]field{
		{"allowed_regions", regions(&r.AllowedRegions).then(atLeastOne).with(required), "Only endpoints in these regions receive traffic."},
		{"rule_id", text(&r.RuleId, limits.ID), "Your name for this rule, such as `gdpr-1`, which audit entries record."},
	})
}

func pluginCodec(p *plugin) codec {
	name := text(&p.name, limits.Name)
	return object([]field{
		{"plugin", name.with(required), "Name of the plugin."},
		{"config", optional(&p.config, configCodec), "The plugin's configuration."},
	}).orScalar(name, p.config == nil)
}

func configCodec(config *structpb.Struct) codec {
	return codec{
		read: func(v strict.Value) {
			if config.UnmarshalJSON([]byte(encodeJSON(readJSON(v, 0)))) != nil || proto.Size(config) > limits.PluginConfigLen {
				v.Refuse("must be a mapping of at most %d bytes", limits.PluginConfigLen)
			}
		},
		write:  func() *yaml.Node { return jsonNode(config.AsMap()) },
		schema: func() schema { return schema{"type": "object"} },
		shape: func() valueShape {
			return valueShape{kind: "mapping", limits: fmt.Sprintf("up to %d KiB", limits.PluginConfigLen>>10)}
		},
	}
}

func ingressCodec(r *donav1.Ingress) codec {
	checkHost := func(host string) error { return ingressrule.CheckHost(strings.ToLower(host)) }
	return object([]field{
		{"host", text(&r.Host, checkHost).with(required), "Host name, such as `shop.example.com` or `*.example.com`."},
		{"path_prefix", text(&r.PathPrefix, ingressrule.CheckPrefix).with(notNull), "Matches whole path segments: `/api` matches `/api/v1`, but not `/apis`. Default: `/`."},
		{"allowed_regions", regions(&r.AllowedRegions).with(notNull), "Regions that may serve these requests. Default: any."},
	}).then(func(strict.Value) { r.Host, r.PathPrefix = strings.ToLower(r.Host), cmp.Or(r.PathPrefix, "/") })
}

func sharingCodec(s *donav1.SharedService) codec {
	checkConsumer := func(name string) error {
		if name == "*" {
			return nil
		}
		return person.CheckOr(name, limits.Service)
	}
	return object([]field{
		{"consumers", set(&s.Consumers, limits.ConsumersPerService, checkConsumer).with(required), "Services that may discover and call this one, `*` for all, or `[]` for none. Name a person as `person/NAME` or `admin/NAME`."},
		{"allowed_regions", regions(&s.AllowedRegions).with(notNull), "The regions from which consumers may discover it. Default: any."},
	})
}
