//go:build linux

package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/sdk/dona"
)

// An Unleash feature becomes a string flag whose variant is "off", the name of an Unleash
// variant, or "disabled", which is Unleash's name for being enabled without one. Each
// strategy becomes a rule, each constraint a condition and each dependency a prerequisite.

type unleashSpec struct {
	State struct {
		unleashEvent
		Events []unleashEvent
	}
	Tests, VariantTests []unleashCase
}

type unleashEvent struct {
	Features    []unleashFeature
	Segments    []unleashSegment
	Feature     *unleashFeature
	Segment     *unleashSegment
	FeatureName string // removed
}

type unleashSegment struct {
	ID          int
	Constraints []unleashConstraint
}

type unleashFeature struct {
	Name         string
	Enabled      bool
	Strategies   []unleashStrategy
	Variants     []unleashVariant
	Dependencies []struct {
		Feature  string
		Enabled  *bool
		Variants []string
	}
}

type unleashStrategy struct {
	Name        string
	Parameters  map[string]any
	Constraints []unleashConstraint
	Segments    []int
	Variants    []unleashVariant
}

type unleashVariant struct {
	Name, Stickiness string
	Weight           int
	Payload          struct{ Value string }
	Overrides        []unleashConstraint
}

type unleashConstraint struct {
	ContextName, Operator, Value string
	Values                       []string
	Inverted, CaseInsensitive    bool
}

type unleashCase struct {
	ToggleName     string
	Context        map[string]any
	ExpectedResult json.RawMessage
}

var unleashOperators = strings.NewReplacer("NOT_IN", "IN", "IN_CIDR", "CIDR", "STR_", "", "DATE_", "", "GTE", "GE", "LTE", "LE", "REGEX", "MATCHES")

func unleashConditions(constraints ...unleashConstraint) (conditions []string) {
	for _, c := range constraints {
		text := c.ContextName + " " + unleashOperators.Replace(cmp.Or(c.Operator, "IN"))
		if c.CaseInsensitive {
			text += "/i"
		}
		if c.Inverted != (c.Operator == "NOT_IN") {
			text = "not " + text
		}
		if c.Value != "" {
			c.Values = []string{c.Value}
		}
		var values []string
		for _, v := range c.Values {
			values = append(values, strconv.Quote(v))
		}
		conditions = append(conditions, text+" "+strings.Join(values, ","))
	}
	return conditions
}

func unleashBucketing(stickiness, group string) string {
	if stickiness == "" || stickiness == "default" {
		stickiness = "@unit"
	}
	return fmt.Sprintf(" by %s salt %q hash unleash", stickiness, group)
}

func (s unleashStrategy) parameter(name string) string {
	return fmt.Sprint(cmp.Or(s.Parameters[name], any("")))
}

func (s unleashStrategy) conditions() string {
	p := s.parameter
	all := append(unleashConditions(s.Constraints...), map[string]string{
		"default":                 "100%",
		"userWithId":              "userId in " + p("userIds"),
		"remoteAddress":           "remoteAddress cidr " + p("IPs"),
		"gradualRolloutRandom":    p("percentage") + "%",
		"gradualRolloutUserId":    p("percentage") + "%" + unleashBucketing("userId", p("groupId")),
		"gradualRolloutSessionId": p("percentage") + "%" + unleashBucketing("sessionId", p("groupId")),
		"flexibleRollout":         p("rollout") + "%" + unleashBucketing(p("stickiness"), p("groupId")),
	}[s.Name])
	for _, id := range s.Segments {
		all = append(all, fmt.Sprintf("segment(%d)", id))
	}
	return strings.Join(all, " and ")
}

// options returns the arguments of dona flag set.
func (f unleashFeature) options() []string {
	args := []string{"--type=string", "--default=off", "--define=disabled=", fmt.Sprint("--disabled=", !f.Enabled)}
	for _, d := range f.Dependencies {
		switch parent := "flag(" + d.Feature + ") in "; {
		case d.Enabled != nil && !*d.Enabled:
			args = append(args, "--require", parent+"off")
		case len(d.Variants) > 0:
			args = append(args, "--require", parent+strings.Join(d.Variants, ","))
		default:
			args = append(args, "--require", "not "+parent+"off")
		}
	}
	if len(f.Strategies) == 0 {
		f.Strategies = []unleashStrategy{{Name: "default"}}
	}
	for _, s := range f.Strategies {
		variants, bucketing := s.Variants, unleashBucketing(s.parameter("stickiness"), s.parameter("groupId"))
		if len(variants) == 0 && len(f.Variants) > 0 {
			variants, bucketing = f.Variants, unleashBucketing(f.Variants[0].Stickiness, f.Name)
		}
		var shares []string
		for _, v := range variants {
			args, shares = append(args, "--define", v.Name+"="+v.Payload.Value), append(shares, fmt.Sprint(v.Name, "=", v.Weight))
			for _, override := range unleashConditions(v.Overrides...) {
				args = append(args, "--match", s.conditions()+" and "+override+" -> "+v.Name)
			}
		}
		result := "disabled"
		if len(shares) > 0 {
			result = "split " + strings.Join(shares, ",") + bucketing
		}
		args = append(args, "--match", s.conditions()+" -> "+result)
	}
	return args
}

func (c unleashCase) request() (req dona.Request) {
	properties, _ := c.Context["properties"].(map[string]any)
	for _, fields := range []map[string]any{c.Context, properties} {
		for name, value := range fields {
			switch value := value.(type) {
			case string:
				req.Attributes = append(req.Attributes, dona.String(name, value))
			case float64:
				req.Attributes = append(req.Attributes, dona.Float(name, value))
			}
		}
	}
	req.Unit, _ = cmp.Or(c.Context["userId"], c.Context["sessionId"]).(string)
	return req
}

func (c unleashCase) expects(e dona.Evaluation) bool {
	enabled := e.Variant != "" && e.Variant != "off"
	var want struct {
		unleashVariant
		FeatureEnabled bool `json:"feature_enabled"`
	}
	if json.Unmarshal(c.ExpectedResult, &want) != nil {
		return string(c.ExpectedResult) == strconv.FormatBool(enabled)
	}
	return want.FeatureEnabled == enabled && (!enabled || want.Name == e.Variant && want.Payload.Value == e.Value.Text("?"))
}

// storeUnleash applies an event with the CLI and records the errors of rejected features.
func (s *sandbox) storeUnleash(service string, event unleashEvent, rejected map[string]string) {
	run := func(args ...string) (failure string) {
		cmd := s.Command(`exec dona --timeout=1m "$@"`)
		cmd.Args = slices.Concat(cmd.Args, []string{"bash"}, args)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return ""
	}
	switch {
	case event.Feature != nil:
		event.Features = []unleashFeature{*event.Feature}
	case event.Segment != nil:
		event.Segments = []unleashSegment{*event.Segment}
	case event.FeatureName != "":
		s.Sh("dona flag delete %s %s", service, event.FeatureName)
	}
	for _, segment := range event.Segments {
		if failure := run("segment", "set", service, fmt.Sprint(segment.ID), "--match", strings.Join(unleashConditions(segment.Constraints...), " and ")); failure != "" {
			s.Fatal(failure)
		}
	}
	for pass := range 2 { // a feature may come before the one it depends on
		for _, f := range event.Features {
			if pass == 0 || rejected[f.Name] != "" && len(f.Dependencies) > 0 {
				rejected[f.Name] = run(append([]string{"flag", "set", service, f.Name}, f.options()...)...)
			}
		}
	}
}

// A case whose flag is rejected does not count as passed, even if it expects "off".
func TestUnleashSpecification(t *testing.T) {
	s := newSandbox(t, "node", "npm")
	packages := s.NodePackages("internal/testing/e2e/api/testdata/flags")
	s.StartMTLSHost("web")
	client := s.DialSDK("web")
	files, err := filepath.Glob(filepath.Join(packages, "node_modules/@unleash/client-specification/specifications/[0-9]*.json"))
	s.Must(err)
	want := map[string]int{
		"passed": 265,
		// Rejected when written, by error message.
		"a value is missing": 6, "CIDR requires": 4, "not an RE2 pattern": 3, "unknown operator": 1,
		"is missing or invalid": 5, "has no variant": 4, "FLAG must be": 2,
		// Evaluated differently, by feature.
		"F8.invalidSemverWithLeadingV": 1, "child.with.transitive.dependency": 2, "F9.globalSegmentOn": 1,
	}
	got := map[string]int{}
	for i, file := range files {
		text, err := os.ReadFile(file)
		s.Must(err)
		var spec unleashSpec
		s.Must(json.Unmarshal(text, &spec))
		name, rejected := fmt.Sprint("spec-", i+1), map[string]string{}
		for _, event := range append(spec.State.Events, spec.State.unleashEvent) {
			s.storeUnleash(name, event, rejected)
		}
		service := client.Service(name)
		s.Must(service.Ready(t.Context()))
		for _, c := range slices.Concat(spec.Tests, spec.VariantTests) {
			e, _ := service.Flag(t.Context(), c.ToggleName, c.request()) // an unknown flag is off
			outcome := cmp.Or(rejected[c.ToggleName], c.ToggleName)
			for kind := range want {
				if strings.Contains(rejected[c.ToggleName], kind) {
					outcome = kind
				}
			}
			if rejected[c.ToggleName] == "" && !e.Broken && c.expects(e) {
				outcome = "passed"
			}
			got[outcome]++
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("cases by outcome:\n%#v\nwant:\n%#v", got, want)
	}
}
