package poolconfig

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/strict"
)

// Render writes the configuration as a document that Parse reads as the same
// configuration. What has its default is left out.
func (c *Config) Render() string {
	d := document{Cluster: clusterDoc(c.Cluster)}
	for _, u := range c.Upstreams {
		d.Upstreams = append(d.Upstreams, upstreamDocOf(u))
	}
	for _, r := range c.Routings {
		d.Routings = append(d.Routings, routingDocOf(r))
	}
	a := allocationDoc{
		SnapshotValidity: unless(c.Allocation.SnapshotValidity, DefaultSnapshotValidity),
		SessionTTL:       unless(c.Allocation.SessionTTL, DefaultSessionTTL),
		MaxStaleAge:      unless(c.Allocation.MaxStaleAge, DefaultMaxStaleAge),
		OutageGrace:      unless(c.Allocation.OutageGrace, 0),
	}
	if c.Allocation.SafetyMargin != DefaultSafetyMargin {
		a.SafetyMargin = strict.Short(c.Allocation.SafetyMargin)
	}
	if a != (allocationDoc{}) {
		d.Allocation = &a
	}
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(d); err != nil {
		panic(fmt.Sprintf("poolconfig: render: %v", err)) // a wrong type below, found by any test
	}
	return text.String()
}

// The document as it is written. Durations are words, pointers have defaults
// that are not the zero of their type.
type document struct {
	Cluster    clusterDoc     `yaml:"cluster"`
	Upstreams  []upstreamDoc  `yaml:"upstreams,omitempty"`
	Routings   []routingDoc   `yaml:"routings,omitempty"`
	Allocation *allocationDoc `yaml:"allocation,omitempty"`
}

type clusterDoc struct {
	ID          string `yaml:"id"`
	Environment string `yaml:"environment,omitempty"`
}

type upstreamDoc struct {
	Name             string            `yaml:"name"`
	Enabled          *bool             `yaml:"enabled,omitempty"`
	Protocol         string            `yaml:"protocol"`
	Source           sourceDoc         `yaml:"source"`
	Shared           bool              `yaml:"shared,omitempty"`
	SecretRef        string            `yaml:"secretRef,omitempty"`
	CapacityPerProxy uint32            `yaml:"capacityPerProxy,omitempty"`
	ExtractReserve   uint32            `yaml:"extractReserve,omitempty"`
	TTL              string            `yaml:"ttl,omitempty"`
	Labels           map[string]string `yaml:"labels,omitempty"`
	AllowAddresses   []string          `yaml:"allowAddresses,omitempty"`
	Check            *checkDoc         `yaml:"check,omitempty"`
}

type sourceDoc struct {
	Type     string     `yaml:"type"`
	Mode     SourceMode `yaml:"mode,omitempty"`
	Proxies  *[]string  `yaml:"proxies,omitempty"`
	Path     string     `yaml:"path,omitempty"`
	URL      string     `yaml:"url,omitempty"`
	Format   string     `yaml:"format,omitempty"`
	Interval string     `yaml:"interval,omitempty"`

	Template   string            `yaml:"template,omitempty"`
	Items      string            `yaml:"items,omitempty"`
	Fields     map[string]string `yaml:"fields,omitempty"`
	Timezone   string            `yaml:"timezone,omitempty"`
	Headers    map[string]string `yaml:"headers,omitempty"`
	Pagination Pagination        `yaml:"pagination,omitempty"`
}

type checkDoc struct {
	Basic       *bool          `yaml:"basic,omitempty"`
	Egress      *egressDoc     `yaml:"egress,omitempty"`
	MaxInFlight uint32         `yaml:"maxInFlight,omitempty"`
	Adaptive    bool           `yaml:"adaptive,omitempty"`
	Probe       string         `yaml:"probe,omitempty"`
	ProbeConfig map[string]any `yaml:"probeConfig,omitempty"`
}

type egressDoc struct {
	URL string `yaml:"url"`
}

type routingDoc struct {
	Name           string         `yaml:"name"`
	Enabled        *bool          `yaml:"enabled,omitempty"`
	Match          *matchDoc      `yaml:"match,omitempty"`
	Upstreams      []refDoc       `yaml:"upstreams"`
	Strategy       string         `yaml:"strategy,omitempty"`
	StrategyConfig map[string]any `yaml:"strategyConfig,omitempty"`
	OnUnavailable  string         `yaml:"onUnavailable,omitempty"`
	WaitTimeout    string         `yaml:"waitTimeout,omitempty"`
	Resolve        string         `yaml:"resolve,omitempty"`
	Stickiness     *stickinessDoc `yaml:"stickiness,omitempty"`
	TargetPolicy   *policyDoc     `yaml:"targetPolicy,omitempty"`
	Ban            *banDoc        `yaml:"ban,omitempty"`
	PerSite        string         `yaml:"perSite,omitempty"`
	Check          *targetsDoc    `yaml:"check,omitempty"`
}

type banDoc struct {
	Statuses []uint32 `yaml:"statuses,omitempty"`
	Duration string   `yaml:"duration,omitempty"`
}

type matchDoc struct {
	Hosts   []string `yaml:"hosts,omitempty"`
	Ports   []any    `yaml:"ports,omitempty"`
	Clients []string `yaml:"clients,omitempty"`
	Methods []string `yaml:"methods,omitempty"`
}

type refDoc struct {
	Name     string  `yaml:"name"`
	Weight   *uint32 `yaml:"weight,omitempty"`
	Priority uint32  `yaml:"priority,omitempty"`
}

type stickinessDoc struct {
	Mode string `yaml:"mode"`
	TTL  string `yaml:"ttl,omitempty"`
	Idle string `yaml:"idle,omitempty"`
}

type policyDoc struct {
	AllowHosts   []string `yaml:"allowHosts,omitempty"`
	DenyHosts    []string `yaml:"denyHosts,omitempty"`
	AllowPorts   []any    `yaml:"allowPorts,omitempty"`
	AllowCIDRs   []string `yaml:"allowCIDRs,omitempty"`
	DenyCIDRs    []string `yaml:"denyCIDRs,omitempty"`
	AllowPrivate bool     `yaml:"allowPrivate,omitempty"`
}

type targetsDoc struct {
	URL          string      `yaml:"url,omitempty"`
	ExpectStatus []uint32    `yaml:"expectStatus,omitempty"`
	ExpectBody   string      `yaml:"expectBody,omitempty"`
	Interval     string      `yaml:"interval,omitempty"`
	Targets      []targetDoc `yaml:"targets,omitempty"`
}

type targetDoc struct {
	URL          string   `yaml:"url"`
	ExpectStatus []uint32 `yaml:"expectStatus,omitempty"`
	ExpectBody   string   `yaml:"expectBody,omitempty"`
	Interval     string   `yaml:"interval,omitempty"`
}

type allocationDoc struct {
	SafetyMargin     string `yaml:"safetyMargin,omitempty"`
	SnapshotValidity string `yaml:"snapshotValidity,omitempty"`
	SessionTTL       string `yaml:"sessionTTL,omitempty"`
	MaxStaleAge      string `yaml:"maxStaleAge,omitempty"`
	OutageGrace      string `yaml:"outageGrace,omitempty"`
}

func upstreamDocOf(u Upstream) upstreamDoc {
	d := upstreamDoc{
		Name: u.Name, Enabled: off(u.Enabled), SecretRef: u.SecretRef, ExtractReserve: u.ExtractReserve,
		Protocol: word(protocolWords, protocolValues, u.Protocol),
		TTL:      unless(u.TTL, DefaultTTL), Labels: u.Labels, Shared: u.Shared,
		Source: sourceDoc{
			Type: string(u.Source.Type), Mode: u.Source.Mode, Path: u.Source.Path, URL: u.Source.URL,
			Interval: unless(u.Source.Interval, DefaultSourceEvery),
			Template: u.Source.Template, Items: u.Source.Items, Fields: u.Source.Fields, Timezone: u.Source.Timezone,
			Headers: u.Source.Headers, Pagination: u.Source.Pagination,
		},
	}
	if u.Source.Type == Static {
		d.Source.Proxies = &u.Source.Proxies
	}
	if u.Source.Format == JSON {
		d.Source.Format = string(JSON)
	}
	if u.CapacityPerProxy != DefaultCapacity {
		d.CapacityPerProxy = u.CapacityPerProxy
	}
	for _, class := range u.AllowAddresses {
		d.AllowAddresses = append(d.AllowAddresses, word(classWords, classValues, class))
	}
	c := checkDoc{Basic: off(u.Check.Basic), ProbeConfig: u.Check.ProbeConfig}
	if u.Check.EgressURL != "" {
		c.Egress = &egressDoc{URL: u.Check.EgressURL}
	}
	if u.Check.MaxInFlight != DefaultMaxInFlight || !u.Check.Adaptive {
		c.MaxInFlight = u.Check.MaxInFlight
		c.Adaptive = u.Check.Adaptive
	}
	if u.Check.Probe != DefaultProbe {
		c.Probe = u.Check.Probe
	}
	if c.Basic != nil || c.Egress != nil || c.MaxInFlight != 0 || c.Probe != "" || c.ProbeConfig != nil {
		d.Check = &c
	}
	return d
}

func routingDocOf(r Routing) routingDoc {
	d := routingDoc{Name: r.Name, Enabled: off(r.Enabled), StrategyConfig: r.StrategyConfig}
	if m := r.Match; len(m.Hosts)+len(m.Ports)+len(m.Clients)+len(m.Methods) > 0 {
		d.Match = &matchDoc{Hosts: m.Hosts, Ports: portsDoc(m.Ports), Clients: m.Clients, Methods: m.Methods}
	}
	for _, ref := range r.Upstreams {
		rd := refDoc{Name: ref.Name, Priority: ref.Priority}
		if ref.Weight != 1 {
			rd.Weight = &ref.Weight
		}
		d.Upstreams = append(d.Upstreams, rd)
	}
	if r.StrategySet {
		d.Strategy = r.Strategy
	}
	if w := word(unavailableWords, unavailableValues, r.OnUnavailable); w != unavailableWords[0] {
		d.OnUnavailable = w
	}
	d.WaitTimeout = unless(r.WaitTimeout, 0)
	if w := word(resolveWords, resolveValues, r.Resolve); w != resolveWords[0] {
		d.Resolve = w
	}
	if s := r.Stickiness; s != (Stickiness{}) {
		d.Stickiness = &stickinessDoc{Mode: word(modeWords, modeValues, s.Mode), TTL: unless(s.TTL, 0), Idle: unless(s.Idle, 0)}
	}
	if t := r.TargetPolicy; len(t.AllowHosts)+len(t.DenyHosts)+len(t.AllowPorts)+len(t.AllowCIDRs)+len(t.DenyCIDRs) > 0 || t.AllowPrivate {
		d.TargetPolicy = &policyDoc{t.AllowHosts, t.DenyHosts, portsDoc(t.AllowPorts), t.AllowCIDRs, t.DenyCIDRs, t.AllowPrivate}
	}
	if r.PerSite.Requests > 0 {
		d.PerSite = r.PerSite.String()
	}
	if len(r.Ban.Statuses) > 0 || r.Ban.Duration > 0 {
		d.Ban = &banDoc{r.Ban.Statuses, unless(r.Ban.Duration, 0)}
	}
	if len(r.Targets) > 0 {
		d.Check = &targetsDoc{}
		for _, t := range r.Targets {
			every := unless(t.Interval, DefaultTargetEvery)
			if t.SiteOnly {
				d.Check = &targetsDoc{t.URL, t.ExpectStatus, t.ExpectBody, every, d.Check.Targets}
			} else {
				d.Check.Targets = append(d.Check.Targets, targetDoc{t.URL, t.ExpectStatus, t.ExpectBody, every})
			}
		}
	}
	return d
}

// off is a pointer to false, and nil for what is on.
func off(on bool) *bool {
	if on {
		return nil
	}
	return &on
}

// unless is the duration in words, and nothing for the default and for 0.
func unless(d, usual time.Duration) string {
	if d == usual || d == 0 {
		return ""
	}
	return strict.Short(d)
}

func word[T comparable](words []string, values []T, value T) string {
	if i := slices.Index(values, value); i >= 0 {
		return words[i]
	}
	return ""
}
