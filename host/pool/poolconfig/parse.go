package poolconfig

import (
	"fmt"
	"slices"
	"strings"
	"time"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/sdk/worker/target"
)

// The words of the document's enumerations, each list in the order of the values
// beside it.
var (
	protocolWords  = []string{"http", "https", "socks5", "socks4", "socks4a"}
	protocolValues = []controlplanev1.Proxy_Protocol{controlplanev1.Proxy_PROTOCOL_HTTP, controlplanev1.Proxy_PROTOCOL_HTTPS, controlplanev1.Proxy_PROTOCOL_SOCKS5, controlplanev1.Proxy_PROTOCOL_SOCKS4, controlplanev1.Proxy_PROTOCOL_SOCKS4A}

	unavailableWords  = []string{"fail", "wait", "direct"}
	unavailableValues = []controlplanev1.OnUnavailable{controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL, controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT, controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT}

	resolveWords  = []string{"remote", "pinned"}
	resolveValues = []controlplanev1.Resolve{controlplanev1.Resolve_RESOLVE_REMOTE, controlplanev1.Resolve_RESOLVE_PINNED}

	modeWords  = []string{"none", "failover", "strict"}
	modeValues = []controlplanev1.Stickiness_Mode{controlplanev1.Stickiness_MODE_UNSPECIFIED, controlplanev1.Stickiness_MODE_FAILOVER, controlplanev1.Stickiness_MODE_STRICT}

	classWords  = []string{"loopback", "link-local", "metadata"}
	classValues = []target.Class{target.Loopback, target.LinkLocal, target.Metadata}
)

// Parse reads a document and checks it. name stands for it in problems, as a
// file's name does. The error is a *strict.Error with everything that is wrong.
func Parse(name, text string) (*Config, error) { return parse(name, text, strict.Read) }

// ParseStored is Parse for a published document, which stays readable if it contains U+FFFD.
func ParseStored(name, text string) (*Config, error) { return parse(name, text, strict.ReadStored) }

func parse(name, text string, read func(string, []byte, func(strict.Value)) error) (*Config, error) {
	p := parser{config: &Config{Allocation: Allocation{
		SafetyMargin: DefaultSafetyMargin, SnapshotValidity: DefaultSnapshotValidity,
		SessionTTL: DefaultSessionTTL, MaxStaleAge: DefaultMaxStaleAge,
	}}}
	if err := read(name, []byte(text), p.document); err != nil {
		return nil, err
	}
	return p.config, nil
}

type parser struct {
	config *Config
	refs   []later        // judged when all upstreams are known
	ttls   []strict.Value // of each upstream: judged when the allocation is known

	rangePorts int // ports in the ranges read so far
}

// later is a value that only the whole document shows to be right.
type later struct {
	name string
	at   strict.Value
}

func (p *parser) document(root strict.Value) {
	c := p.config
	upstreams := map[string]bool{}
	routings := map[string]bool{}
	root.Fields(strict.Fields{
		"cluster": func(v strict.Value) {
			v.NotEmpty("environment")
			v.Fields(strict.Fields{
				"id":          func(v strict.Value) { v.String(&c.Cluster.ID, limits.Name) },
				"environment": func(v strict.Value) { v.String(&c.Cluster.Environment, limits.Name) },
			}, "id")
		},
		"upstreams": func(v strict.Value) {
			v.Items(MaxUpstreams, func(_ int, v strict.Value) { c.Upstreams = append(c.Upstreams, p.upstream(v, upstreams)) })
		},
		"routings": func(v strict.Value) {
			v.Items(MaxRoutings, func(_ int, v strict.Value) { c.Routings = append(c.Routings, p.routing(v, routings)) })
		},
		"allocation": p.allocation,
	}, "cluster")
	for _, ref := range p.refs {
		if !upstreams[ref.name] {
			ref.at.Refuse("refers to unknown upstream %s; define it under upstreams", limits.Quote(ref.name))
		}
	}
	for i, at := range p.ttls {
		if ttl, margin := c.Upstreams[i].TTL, c.Allocation.SafetyMargin; ttl <= margin {
			at.Refuse("has a ttl of %s, which must exceed allocation.safetyMargin (%s)", strict.Short(ttl), strict.Short(margin))
		}
	}
}

// unique reads a name that no other of its list has.
func unique(v strict.Value, into *string, taken map[string]bool) {
	v.String(into, func(s string) error {
		if err := limits.Name(s); err != nil {
			return err
		}
		if taken[s] {
			return fmt.Errorf("must be unique, got %s twice", limits.Quote(s))
		}
		taken[s] = true
		return nil
	})
}

func (p *parser) upstream(v strict.Value, taken map[string]bool) Upstream {
	u := Upstream{
		Enabled: true, CapacityPerProxy: DefaultCapacity, TTL: DefaultTTL,
		Check: Check{Basic: true, MaxInFlight: DefaultMaxInFlight, Adaptive: true, Probe: DefaultProbe},
	}
	ttl := v
	var static []listed
	v.NotEmpty("secretRef")
	v.Fields(strict.Fields{
		"name":    func(v strict.Value) { unique(v, &u.Name, taken) },
		"enabled": func(v strict.Value) { v.Bool(&u.Enabled) },
		"protocol": func(v strict.Value) {
			if i := v.Enum(protocolWords...); i >= 0 {
				u.Protocol = protocolValues[i]
			}
		},
		"source":           func(v strict.Value) { u.Source, static = source(v) },
		"secretRef":        func(v strict.Value) { v.String(&u.SecretRef, SecretRef) },
		"capacityPerProxy": func(v strict.Value) { v.Uint(&u.CapacityPerProxy, 1, MaxCapacity) },
		"extractReserve":   func(v strict.Value) { v.Uint(&u.ExtractReserve, 0, MaxReserve) },
		"ttl":              func(v strict.Value) { ttl = v; v.Duration(&u.TTL, Least, Most) },
		"labels":           func(v strict.Value) { u.Labels = stringMap(v, limits.Labels, limits.Label) },
		"allowAddresses":   func(v strict.Value) { u.AllowAddresses = classes(v) },
		"check":            func(v strict.Value) { check(v, &u.Check) },
		"shared":           func(v strict.Value) { v.Bool(&u.Shared) },
	}, "name", "protocol", "source")
	if u.Shared && u.ExtractReserve > 0 {
		v.Refuse("cannot combine shared with extractReserve: shared proxies cannot be extracted")
	}
	p.ttls = append(p.ttls, ttl)
	for _, l := range static {
		if err := l.entry.Check(u.AllowAddresses...); err != nil {
			l.at.Refuse("%s", err)
		}
	}
	return u
}

func classes(v strict.Value) (all []target.Class) {
	v.Items(len(classWords), func(_ int, v strict.Value) {
		i := v.Enum(classWords...)
		switch {
		case i < 0:
		case slices.Contains(all, classValues[i]):
			v.Refuse("must be unique, got %s twice", classWords[i])
		default:
			all = append(all, classValues[i])
		}
	})
	return all
}

func check(v strict.Value, c *Check) {
	adaptiveSet := false
	v.Fields(strict.Fields{
		"basic": func(v strict.Value) { v.Bool(&c.Basic) },
		"egress": func(v strict.Value) {
			v.Fields(strict.Fields{"url": func(v strict.Value) { v.String(&c.EgressURL, webURL) }}, "url")
		},
		"maxInFlight": func(v strict.Value) {
			v.Uint(&c.MaxInFlight, 1, MaxInFlight)
			if !adaptiveSet {
				c.Adaptive = false
			}
		},
		"adaptive": func(v strict.Value) {
			v.Bool(&c.Adaptive)
			adaptiveSet = true
		},
		"probe":       func(v strict.Value) { v.String(&c.Probe, limits.Name) },
		"probeConfig": func(v strict.Value) { c.ProbeConfig = pluginConfig(v) },
	})
}

// pluginConfig reads a plugin's config, which the plugin gives a meaning to.
func pluginConfig(v strict.Value) map[string]any {
	m, ok := v.Any().(map[string]any)
	if !ok {
		v.Refuse("must be a mapping of plugin settings")
		return nil
	}
	s, err := structpb.NewStruct(m)
	if err != nil {
		v.Refuse("cannot be represented as JSON")
		return nil
	}
	if n := proto.Size(s); n > limits.PluginConfigLen {
		v.Refuse("must be at most %d bytes, got %d", limits.PluginConfigLen, n)
	}
	if len(m) == 0 {
		return nil
	}
	return m
}

func (p *parser) routing(v strict.Value, taken map[string]bool) Routing {
	// Unlike dona pool serve, a pool fails immediately: its clients can try another gateway, and
	// waiting requests would use up the connections that its other routings need.
	r := Routing{
		Enabled: true, OnUnavailable: controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL, Resolve: controlplanev1.Resolve_RESOLVE_REMOTE,
	}
	var wait *strict.Value
	v.NotEmpty("match", "targetPolicy", "resolve")
	v.Fields(strict.Fields{
		"name":           func(v strict.Value) { unique(v, &r.Name, taken) },
		"enabled":        func(v strict.Value) { v.Bool(&r.Enabled) },
		"match":          func(v strict.Value) { r.Match = p.match(v) },
		"upstreams":      func(v strict.Value) { r.Upstreams = p.upstreamRefs(v) },
		"strategy":       func(v strict.Value) { v.String(&r.Strategy, limits.Name) },
		"strategyConfig": func(v strict.Value) { r.StrategyConfig = pluginConfig(v) },
		"onUnavailable": func(v strict.Value) {
			if i := v.Enum(unavailableWords...); i >= 0 {
				r.OnUnavailable = unavailableValues[i]
			}
		},
		"waitTimeout": func(v strict.Value) { wait = &v; v.Duration(&r.WaitTimeout, time.Millisecond, Most) },
		"resolve": func(v strict.Value) {
			if i := v.Enum(resolveWords...); i >= 0 {
				r.Resolve = resolveValues[i]
			}
		},
		"stickiness":   func(v strict.Value) { r.Stickiness = stickiness(v) },
		"targetPolicy": func(v strict.Value) { r.TargetPolicy = p.targetPolicy(v) },
		"ban":          func(v strict.Value) { r.Ban = ban(v) },
		"perSite":      func(v strict.Value) { r.PerSite = rate(v) },
		"check":        func(v strict.Value) { r.Targets = routingCheck(v) },
	}, "name", "upstreams")
	r.StrategySet = r.Strategy != ""
	r.SetUpstreams(r.Upstreams)
	waits := r.OnUnavailable == controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT
	if waits && wait == nil {
		r.WaitTimeout = DefaultWait
	}
	if !waits && wait != nil {
		wait.Refuse("requires onUnavailable: wait")
	}
	return r
}

func (p *parser) upstreamRefs(v strict.Value) (refs []Ref) {
	seen := map[string]bool{}
	var weights uint64
	v.Items(MaxRefs, func(_ int, v strict.Value) {
		ref := Ref{Weight: 1}
		v.Fields(strict.Fields{
			"name": func(v strict.Value) {
				unique(v, &ref.Name, seen)
				if ref.Name != "" {
					p.refs = append(p.refs, later{ref.Name, v})
				}
			},
			"weight":   func(v strict.Value) { v.Uint(&ref.Weight, 0, MaxWeight) },
			"priority": func(v strict.Value) { v.Uint(&ref.Priority, 0, MaxPriority) },
		}, "name")
		weights += uint64(ref.Weight)
		refs = append(refs, ref)
	})
	switch {
	case len(refs) == 0:
		v.Refuse("must list 1 to %d upstreams", MaxRefs)
	case weights == 0:
		v.Refuse("must have at least one weight above 0")
	}
	return refs
}

func (p *parser) match(v strict.Value) (m Match) {
	v.NotEmpty("hosts", "ports", "clients", "methods")
	v.Fields(strict.Fields{
		"hosts":   func(v strict.Value) { m.Hosts = foldedList(v, strings.ToLower, hostPattern) },
		"ports":   func(v strict.Value) { m.Ports = p.ports(v) },
		"clients": func(v strict.Value) { m.Clients = list(v, limits.ID) },
		"methods": func(v strict.Value) { m.Methods = foldedList(v, strings.ToUpper, method) },
	})
	return m
}

func stickiness(v strict.Value) (s Stickiness) {
	v.Fields(strict.Fields{
		"mode": func(v strict.Value) {
			if i := v.Enum(modeWords...); i >= 0 {
				s.Mode = modeValues[i]
			}
		},
		"ttl":  func(v strict.Value) { v.Duration(&s.TTL, Least, Most) },
		"idle": func(v strict.Value) { v.Duration(&s.Idle, Least, Most) },
	}, "mode")
	return s
}

func ban(v strict.Value) (b Ban) {
	v.Fields(strict.Fields{
		"statuses": func(v strict.Value) {
			b.Statuses = numbers(v, MaxStatuses, 300, 599)
			if len(b.Statuses) == 0 || slices.Contains(b.Statuses, 407) {
				v.Refuse("must list statuses from 300 to 599 other than 407, which always counts as a proxy failure")
			}
		},
		"duration": func(v strict.Value) { v.Duration(&b.Duration, Least, Most) },
	})
	return b
}

func (p *parser) targetPolicy(v strict.Value) (t TargetPolicy) {
	v.NotEmpty("allowHosts", "denyHosts", "allowPorts", "allowCIDRs", "denyCIDRs")
	v.Fields(strict.Fields{
		"allowHosts":   func(v strict.Value) { t.AllowHosts = foldedList(v, strings.ToLower, hostPattern) },
		"denyHosts":    func(v strict.Value) { t.DenyHosts = foldedList(v, strings.ToLower, hostPattern) },
		"allowPorts":   func(v strict.Value) { t.AllowPorts = p.ports(v) },
		"allowCIDRs":   func(v strict.Value) { t.AllowCIDRs = list(v, cidr) },
		"denyCIDRs":    func(v strict.Value) { t.DenyCIDRs = list(v, cidr) },
		"allowPrivate": func(v strict.Value) { v.Bool(&t.AllowPrivate) },
	})
	return t
}

func (p *parser) allocation(v strict.Value) {
	a := &p.config.Allocation
	v.Fields(strict.Fields{
		"safetyMargin":     func(v strict.Value) { v.Duration(&a.SafetyMargin, 0, Most) },
		"snapshotValidity": func(v strict.Value) { v.Duration(&a.SnapshotValidity, Least, Most) },
		"sessionTTL":       func(v strict.Value) { v.Duration(&a.SessionTTL, Least, Most) },
		"maxStaleAge":      func(v strict.Value) { v.Duration(&a.MaxStaleAge, Least, Most) },
		"outageGrace":      func(v strict.Value) { v.Duration(&a.OutageGrace, 0, Most) },
	})
	if a.MaxStaleAge < a.SnapshotValidity {
		v.Refuse("maxStaleAge (%s) must be at least snapshotValidity (%s)",
			strict.Short(a.MaxStaleAge), strict.Short(a.SnapshotValidity))
	}
}

// list reads texts that differ.
func list(v strict.Value, check func(string) error) []string {
	return foldedList(v, func(s string) string { return s }, check)
}

// foldedList is list for case-insensitive values, which fold normalizes.
func foldedList(v strict.Value, fold func(string) string, check func(string) error) (all []string) {
	v.Items(MaxMatches, func(_ int, v strict.Value) {
		var s string
		v.String(&s, func(s string) error { return check(fold(s)) })
		if s = fold(s); s != "" && slices.Contains(all, s) {
			v.Refuse("must be unique, got %s twice", limits.Quote(s))
			return
		}
		all = append(all, s)
	})
	return all
}

// numbers reads whole numbers that differ.
func numbers(v strict.Value, most int, least, largest uint32) (all []uint32) {
	v.Items(most, func(_ int, v strict.Value) {
		var n uint32
		v.Uint(&n, least, largest)
		if n != 0 && slices.Contains(all, n) {
			v.Refuse("must be unique, got %d twice", n)
			return
		}
		all = append(all, n)
	})
	return all
}
