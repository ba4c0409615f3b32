package xds

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func matches(m *routev3.HeaderMatcher, metadata map[string]string) bool {
	value, present := metadata[m.Name]
	switch s := m.GetStringMatch(); {
	case s == nil:
		return present != m.InvertMatch
	case s.GetPrefix() != "":
		return strings.HasPrefix(value, s.GetPrefix()) != m.InvertMatch
	case s.GetSuffix() != "":
		return strings.HasSuffix(value, s.GetSuffix()) != m.InvertMatch
	case s.GetContains() != "":
		return strings.Contains(value, s.GetContains()) != m.InvertMatch
	default:
		return (value == s.GetExact()) != m.InvertMatch
	}
}

// reachable returns the IPs to which a client would send a call, or "denied".
func reachable(c *config, metadata map[string]string) map[string]bool {
	routes := c.routeConfiguration(c.fallbacks, false).VirtualHosts[0].Routes
	r := routes[slices.IndexFunc(routes, func(r *routev3.Route) bool {
		return !slices.ContainsFunc(r.Match.Headers, func(m *routev3.HeaderMatcher) bool { return !matches(m, metadata) })
	})]
	if r.TypedPerFilterConfig != nil {
		return map[string]bool{"denied": true}
	}
	clusters, ips := strings.Fields(r.GetRoute().GetCluster()), map[string]bool{}
	for _, weighted := range r.GetRoute().GetWeightedClusters().GetClusters() {
		clusters = append(clusters, weighted.Name)
	}
	for _, name := range clusters {
		for _, l := range c.assignment(name, strings.TrimPrefix(name, "web/"), "", false).Endpoints {
			for _, e := range l.LbEndpoints {
				if l.Priority == 0 {
					ips[ipOf(e)] = true
				}
			}
		}
	}
	return ips
}

func ipOf(e *endpointv3.LbEndpoint) string { return e.GetEndpoint().Address.GetSocketAddress().Address }

func randomSnapshot(pick func(...string) string) string {
	variant := func() string { return pick(`"a"`, `"b"`, `"c"`) }
	condition := func() string {
		return pick(`attribute: "x"`, `attribute: "y"`) + " operator: OPERATOR_" +
			pick(`IN values: ["p", "pq"]`, `NOT_IN values: ["p", "q"]`, `STARTS_WITH values: "p"`, `ENDS_WITH values: "p"`, `CONTAINS values: "q"`, "EXISTS")
	}
	text := `service: "web" ` + pick("", `residency {allowed_regions: "eu"}`) + pick("", "", " quarantined_variants: "+variant()) + pick("",
		` weights {variant: "a" weight: 50} weights {variant: "b" weight: 50}`,
		` weights {variant: "a" weight: 100} weights {variant: "b"} weights {variant: "c" standby: true}`)
	for i := range 6 {
		text += fmt.Sprintf(` endpoints {id: "127.0.0.%d" address: "127.0.0.%[1]d:80" variant: %s region: %q lb_weight: %s}`, i, variant(), pick("eu", "us", ""), pick("0", "9", "9"))
	}
	for i := range 2 {
		text += fmt.Sprintf(` flags {flag: "f%d" %s targeting {%s variant: %s} %s}`, i,
			pick("", "", "disabled: true", "rollout_percent: 100 rollout_variant: "+variant(), "rollout_percent: 50 rollout_variant: "+variant()), condition(), variant(),
			pick("", fmt.Sprintf("hash_version: 2 extended: true targeting {conditions {%s} conditions {%s negate: true} variant: %s}", condition(), condition(), variant())))
	}
	return text
}

func TestRoutesAgreeWithTheSDK(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	compared := 0
	for range 400 {
		s := parse(t, &donav1.ConfigSnapshot{}, randomSnapshot(pick))
		c := translate(s)
		checkEligible(t, s, c)
		if strings.Contains(strings.Join(c.warnings, ""), "from rule") {
			continue
		}
		compared++
		program, err := decide.Compile(s, nil)
		if err != nil {
			t.Fatal(err)
		}
		for range 6 {
			var req decide.Request
			metadata, want := map[string]string{}, map[string]bool{}
			for _, name := range []string{"x", "y"} {
				if value := pick("", "p", "q", "pq", "qp"); value != "" {
					metadata[name], req.Attributes = value, append(req.Attributes, decide.String(name, value))
				}
			}
			for range 128 { // misses an endpoint of an even split with a probability below 1e-30
				if res := program.Decide(&req); res.Kind == decide.KindDenied {
					want["denied"] = true
				} else if res.Err == nil {
					want[program.Endpoint(res.Endpoint).ID] = true
				}
			}
			if got := reachable(c, metadata); !maps.Equal(got, want) {
				t.Fatalf("metadata %v reaches %v, but the SDK picks %v in %v", metadata, got, want, s)
			}
		}
	}
	if compared < 200 {
		t.Errorf("compared only %d snapshots", compared)
	}
}

// checkEligible covers every priority, and clusters that only stale routes use.
func checkEligible(t *testing.T, s *donav1.ConfigSnapshot, c *config) {
	for _, variant := range []string{"a", "b", "c", "gone", allVariants} {
		for _, l := range c.assignment("", variant, "", false).Endpoints {
			for _, listed := range l.LbEndpoints {
				e := s.Endpoints[slices.IndexFunc(s.Endpoints, func(e *donav1.Endpoint) bool { return e.Id == ipOf(listed) })]
				if e.LbWeight == 0 || s.Residency != nil && e.Region != "eu" || slices.Contains(s.QuarantinedVariants, e.Variant) || l.Locality.SubZone != e.Variant {
					t.Fatalf("cluster %s lists %v in %v of %v", variant, e, l.Locality, s)
				}
			}
		}
	}
}

const twoVariants = `service: "web" weights {variant: "a" weight: 100} weights {variant: "b" standby: true}
	endpoints {id: "1" address: "127.0.0.1:80" variant: "a" lb_weight: 100}
	endpoints {id: "2" address: "127.0.0.2:80" variant: "b" lb_weight: 100}`

func TestUnsupportedFlagsSelectNothing(t *testing.T) {
	for warning, setting := range map[string]string{
		"operator MATCHES":  `targeting {attribute: "x" operator: OPERATOR_MATCHES values: "p" variant: "a"}`,
		"metadata key":      `targeting {attribute: "grpc-timeout" values: "p" variant: "a"}`,
		"same metadata key": `targeting {attribute: "x" values: "p" variant: "b"} targeting {attribute: "X" values: "p" variant: "a"}`,
		"ASCII":             `targeting {attribute: "x" values: "Zürich" variant: "a"}`,
		"more than 1000":    `targeting {attribute: "x" variant: "a" ` + strings.Repeat(`values: "q" `, maxMatchers+1) + `}`,
		"from rule 1 on":    `targeting {attribute: "x" values: "p" variant: "gone"}`,
		"prerequisites":     `prerequisites {flag: "other" values: "on"}`,
		"segment":           `targeting {conditions {segment: "staff"} variant: "a"}`,
		"matching (/i)":     `targeting {conditions {attribute: "x" values: "P" ignore_case: true} variant: "a"}`,
		"@unit":             `targeting {conditions {attribute: "@unit" values: "p"} variant: "a"}`,
		"split":             `targeting {conditions {attribute: "x" values: "p"} split {variant: "a" weight: 1}}`,
		"newer host":        `hash_version: 3`,
		"":                  `type: FLAG_TYPE_STRING`,
	} {
		s := parse(t, &donav1.ConfigSnapshot{}, twoVariants+`flags {flag: "f" rollout_percent: 100 rollout_variant: "b" `+setting+`}`)
		if got := reachable(translate(s), map[string]string{"x": "p"}); len(got) != 1 || !got["127.0.0.1"] {
			t.Errorf("%s: calls reach %v", warning, got)
		}
		if got := strings.Join(Warnings(s), "\n"); !strings.Contains(got, warning) || warning == "" && got != "" {
			t.Errorf("warnings %q, want %q", got, warning)
		}
	}
}

func TestLocalities(t *testing.T) {
	const more = `
		endpoints {id: "duplicate" address: "[::ffff:127.0.0.1]:80" variant: "b" lb_weight: 100}
		endpoints {id: "named" address: "web.test:80" variant: "a" lb_weight: 100}
		endpoints {id: "3" address: "127.0.0.3:80" variant: "a" lb_weight: 90}
		endpoints {id: "4" address: "[::1]:80" variant: "a" lb_weight: 10 zone: "far"}`
	for plan, want := range map[string]string{ // priority:variant*endpoints=weight
		``: "0:a*2=1900 0:a*1=100 1:b*1=1000",
		`algorithm: ALGORITHM_TIERED group_tiers {key: "far" value: 7}`:        "0:a*2=1900 1:a*1=1000 2:b*1=1000",
		`group_weights {key: "" value: 1} group_weights {key: "far" value: 4}`: "0:a*2=250 0:a*1=1000 1:b*1=1000",
		`weights {key: "4" value: 0}`:                                          "0:a*2=1900 1:b*1=1000",
	} {
		c := translate(parse(t, &donav1.ConfigSnapshot{}, twoVariants+more+"plan {"+plan+"}"))
		var got []string
		for _, l := range c.assignment("web/a", "a", "", false).Endpoints {
			got = append(got, fmt.Sprintf("%d:%s*%d=%d", l.Priority, l.Locality.SubZone, len(l.LbEndpoints), l.LoadBalancingWeight.Value))
		}
		if strings.Join(got, " ") != want || len(c.warnings) != 1 || !strings.Contains(c.warnings[0], "including named") {
			t.Errorf("plan {%s}: %v with warnings %q, want %s", plan, got, c.warnings, want)
		}
	}
}

func TestOutcomes(t *testing.T) {
	report := parse(t, &endpointv3.ClusterStats{}, `cluster_name: "web/b" load_report_interval {seconds: 40}
		upstream_locality_stats {locality {region: "direct" sub_zone: "b"} total_issued_requests: 9 total_successful_requests: 5 total_error_requests: 1}
		upstream_locality_stats {locality {region: "failover" sub_zone: "a"} total_issued_requests: 3 total_successful_requests: 2}`)
	for first, wantMS := range map[bool]int64{true: 60_000, false: 99_000} {
		var got []string
		for _, c := range Outcomes([]*endpointv3.ClusterStats{report}, time.Unix(100, 0), first) {
			if got = append(got, fmt.Sprint(c.Variant, ":", c.Success, "*", c.Count)); c.UnixMs != wantMS || c.Service != "web" || !c.LoadReport {
				t.Errorf("first=%v: %v", first, c)
			}
		}
		if want := "b:true*5 b:false*1 a:true*2 b:false*3"; strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestDepartedCallerIsKeptUntilRecorded(t *testing.T) {
	var s Server
	s.join(Caller{"web", "stays"})
	s.join(Caller{"web", "leaves"})
	s.leave(Caller{"web", "leaves"})
	for i, round := range []struct {
		actors int
		result error
	}{{2, fmt.Errorf("store outage")}, {2, nil}, {1, nil}} {
		_ = s.RecordCallers(func(actors map[string][]string) error {
			if len(actors["web"]) != round.actors {
				t.Errorf("round %d: %v", i, actors)
			}
			return round.result
		})
	}
}
