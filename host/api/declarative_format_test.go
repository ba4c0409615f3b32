package api_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestApplyReportsEveryProblem(t *testing.T) {
	g := newGitops(t)
	req := serviceFile(`service: web
variant:
policy:
  residency: {allowed_regions: [eu, eu, a b]}
  strategy: nope
flags:
  a: {percent: 101, colour: red}
  b:
    type: number
    default: 010
    match:
      - ip cidr 10.0.0 -> 1
      - plan = pro -> many
  c: {require: [flag(b), segment(gone)]}
  d: {type: string, values: {blue: '#00f'}, default: bleu}
  bad name: {}
ingress: [{host: a.example.com}, {host: A.example.com}, {path_prefix: x}]
rollout:
  steps: [50, 20, 100]
  step: 30
  max_crashes: 99
  analysis:
    - {name: q, query: up, prometheus_url: nowhere}
---
service: web
`)
	req.Files = append(req.Files, &donav1.ServiceFile{Name: "g.yaml", Content: "service: a\n---\nservice: b\n---\nflags:\n\tx: {}\n"},
		&donav1.ServiceFile{Name: "empty.yaml"}, &donav1.ServiceFile{Name: "valid.yaml", Content: "service: valid"})
	g.expectProblems(req,
		"f.yaml:2:1: variant: is empty", ":4:37: policy.residency.allowed_regions[1]", ":4:41: policy.residency.allowed_regions[2]",
		":5:13: policy.strategy: plugin is unknown", ":7:16: flags.a.percent", ":7:21: flags.a.colour: is not a setting",
		":10:14: flags.b.default", ":12:9: flags.b.match[0]", ":13:9: flags.b.match[1]: the value must be a number",
		":14:6: flags.c: flag c depends on segment gone", ":15:54: flags.d.default", ":16:3: flags.bad name: the name",
		":17:34: ingress[1]: a.example.com/ is already defined", ":17:57: ingress[2].host: is required", ":17:71: ingress[2].path_prefix",
		":19:15: rollout.steps[1]", ":20:9: rollout.step", ":21:16: rollout.max_crashes: must be at most 50",
		":23:7: rollout.analysis[0]: requires max or min", ":23:44: rollout.analysis[0].prometheus_url",
		":25:10: service: web is already defined at f.yaml:1", "g.yaml:6:1: is not valid YAML", "empty.yaml:1:1: is empty")
}

func TestApplyReadsGeneratedAndHandWrittenFiles(t *testing.T) {
	g := newGitops(t)
	const escaped = `{"service":"web","flags":{"f":{"type":"string","default":"a\/b\\/\ud83d\ude00\u00e9"}}`
	g.apply("\ufeff" + escaped + "}\r\n")
	if got := g.status("web").Config.Flags[0].Values[0].Json; got != `"a/b\\/😀é"` {
		t.Errorf("stored %s", got)
	}
	g.expectProblems(serviceFile(escaped+`,"x":1}`), fmt.Sprintf(":1:%d: x", len(escaped)+2))
	g.expectUnchanged("x-text: &text {type: string}\nservice: web\nflags: {f: {<<: *text, default: 'a/b\\/😀é'}}\n---\n")
	g.expectProblems(serviceFile("service: web\nflags: {g: {variant: v2, percent: }}"), "percent: is empty")
	g.expectProblems(serviceFile("service: web\nsegments: {s: {match: [country in CH,DE]}}"), "quote any rule", "match[1]")
}

// Every value of a complete file is replaced by one of each other shape.
func TestApplySurvivesWrongTypes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("long test")
	}
	g := newGitops(t)
	var root yaml.Node
	fatal(t, yaml.Unmarshal([]byte(fullService(t)), &root))
	for _, wrong := range []string{"~", "[[]]", "{a: ~}", "x", "!tag x"} {
		var replacement yaml.Node
		fatal(t, yaml.Unmarshal([]byte(wrong), &replacement))
		req := &donav1.ApplyRequest{}
		var visit func(*yaml.Node)
		visit = func(n *yaml.Node) {
			for i, original := range n.Content {
				if n.Kind == yaml.MappingNode && i%2 == 0 {
					continue
				}
				n.Content[i] = replacement.Content[0]
				text, err := yaml.Marshal(&root)
				fatal(t, err)
				req.Files, n.Content[i] = append(req.Files, &donav1.ServiceFile{Name: "f", Content: string(text)}), original
				visit(original)
			}
		}
		visit(&root)
		reply, err := g.rpc.Diff(ctx(t), req)
		fatal(t, err)
		if tags := strings.Count(fmt.Sprint(reply.Problems), "has the tag"); wrong[0] == '!' && tags != len(req.Files) {
			t.Errorf("%d of %d tags were rejected", tags, len(req.Files))
		}
	}
}

func TestApplyOfAnExportChangesNothing(t *testing.T) {
	g := newGitops(t)
	awkward := []string{"", " a ", "null", "~", "no", "1.10", "010", "1e3", "2026-01-01", "<<", "a: b", "#x", "*x", `"`, `\`, "a,b", "and", "->", "é😀", "\n a\n", "\t", "\u2028\u0085\ufeff"}
	var flags []*donav1.FlagRule
	for _, text := range []string{
		`flag: "010" hash_version: 1 rollout_variant: "null" targeting {attribute: "not" values: "x" variant: "split"}`,
		`flag: "a.b" type: FLAG_TYPE_BOOL values {variant: "on" json: "true"} values {variant: "off" json: " false"} rollout_variant: "on" rollout_fraction: 1`,
		`flag: "swapped" type: FLAG_TYPE_BOOL values {variant: "false" json: "true"} values {variant: "true" json: "false"} default_variant: "true"`,
		`flag: "n" type: FLAG_TYPE_NUMBER values {variant: "1" json: "9007199254740993"} values {variant: "2" json: "1E-7"} default_variant: "2" disabled: true`,
		`flag: "segment:empty" type: FLAG_TYPE_SEGMENT`,
		`flag: "dated" prerequisites {flag: "010" values: "true"} targeting {conditions {attribute: "@now" operator: OPERATOR_AFTER values: "2026-01-01"} variant: "v2"}`,
	} {
		flags = append(flags, &donav1.FlagRule{})
		fatal(t, prototext.Unmarshal([]byte(text), flags[len(flags)-1]))
	}
	texts, object := &donav1.FlagRule{Flag: "texts", Type: donav1.FlagType_FLAG_TYPE_STRING}, map[string]any{"nested": []any{nil, 1e21, map[string]any{}}}
	for i, text := range append(awkward, "\x00") {
		encoded, _ := json.Marshal(text)
		texts.Values, object[text] = append(texts.Values, &donav1.FlagValue{Variant: fmt.Sprintf("%02d", i), Json: string(encoded)}), text
	}
	literals := slices.Concat(awkward[:12], awkward[13:19]) // a new rule cannot have *x
	texts.Targeting = []*donav1.TargetingRule{{Attribute: "a b", Operator: donav1.TargetingRule_OPERATOR_IN, Values: literals, Variant: "01"}}
	encoded, _ := json.MarshalIndent(object, "", " ")
	flags = append(flags, texts, &donav1.FlagRule{Flag: "object", Type: donav1.FlagType_FLAG_TYPE_JSON, Values: []*donav1.FlagValue{{Variant: "a", Json: string(encoded)}}})
	for _, f := range flags {
		f.Service = "web"
		_, err := g.client.SetFlag(ctx(t), &donav1.SetFlagRequest{Rule: f})
		fatal(t, err)
	}
	_, err := g.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "web", StrategyConfig: config(object), Probe: "http", ProbeConfig: config(nil),
		Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"us", "no", "eu"}}})
	fatal(t, err)
	_, err = g.client.SetSharedService(ctx(t), &donav1.SetSharedServiceRequest{Service: "web", Consumers: []string{"*"}})
	fatal(t, err)
	g.expectUnchanged(g.export(), withPrune)

	// The export also recreates the same values.
	g.apply(strings.NewReplacer("service: web", "service: copy", "flag(010) in true", "flag(010) in split").Replace(g.export()))
	original, copied := g.status("web"), g.status("copy")
	values := func(f *donav1.FlagRule) map[string]any {
		all := map[string]any{"": fmt.Sprint(f.Flag, f.Type, f.DefaultVariant, f.RolloutVariant, f.RolloutFraction, f.Disabled)}
		for _, v := range f.Values {
			var value any
			decoder := json.NewDecoder(strings.NewReader(v.Json))
			decoder.UseNumber()
			fatal(t, decoder.Decode(&value))
			all[v.Variant] = value
		}
		for i, rule := range f.Targeting {
			all[fmt.Sprint("rule ", i)] = []any{rule.Attribute, rule.Values, rule.Variant}
		}
		return all
	}
	for i, f := range original.Config.Flags {
		if !reflect.DeepEqual(values(f), values(copied.Config.Flags[i])) {
			t.Errorf("%v became %v", f, copied.Config.Flags[i])
		}
	}
	if !proto.Equal(original.Policy.StrategyConfig, copied.Policy.StrategyConfig) {
		t.Errorf("the plugin configuration became %v", copied.Policy.StrategyConfig)
	}
}

func TestApplyStartsTheTemplate(t *testing.T) {
	g := newGitops(t)
	g.apply("service: web\nrollout: {}")
	_, err := g.client.DeleteService(ctx(t), &donav1.DeleteServiceRequest{Service: "web"})
	fatal(t, err)
	if g.variant("web", "v1"); strings.Contains(g.export(), "rollout") {
		t.Error("the template outlived its service")
	}
	g.apply(strings.Replace(fullService(t), "variant: v1", "variant: 1.10", 1))
	var got, want statev1.Rollout
	fatal(t, g.store.View(ctx(t), func(tx store.ReadTx) error { _, err := store.Load(tx, "svc/web/rollout", &got); return err }))
	fatal(t, prototext.Unmarshal([]byte(`spec {service: "web" canary_variant: "1.10" stable_variant: "v1" step_seconds: 3600
		schedule {basis_points: 50} schedule {basis_points: 2500 seconds: 7200 approval: true} schedule {basis_points: 10000}
		max_error_percent: 1 max_error_fraction: 25 min_requests: 7 max_latency_ms: 300 max_latency_ratio: 1.5 latency_percentile: 99
		compare_stable: true failure_statuses: "4xx" success_statuses: "404" max_crashes: 0 hang_seconds: 10
		progress_deadline_seconds: 10800 abort_on_deadline: true reshuffle: true
		analysis {name: "p99" provider: "prometheus" prometheus_url: "http://127.0.0.1:1" query: 'up{variant="v2"}'
			config {fields {key: "all" value {bool_value: true}}} has_min_value: true max_value: 0.5
			timeout_ms: 2000 interval_seconds: 5 initial_delay_seconds: 60 failure_limit: 2 skip_steps: 1}
		gate: "compare" analysis {name: "built-in comparison" provider: "dona-compare" no_max_value: true}}`), &want))
	if !proto.Equal(got.Spec, want.Spec) {
		t.Errorf("started %v", got.Spec)
	}
}

func TestApplyPreviewsImpact(t *testing.T) {
	g := newGitops(t)
	g.variant("web", "v1")
	g.register(endpoint(func(b *donav1.EndpointHeartbeat) { b.EndpointId, b.Variant, b.Region = "far", "v2", "us" }))
	c := g.diff("service: web\npolicy: {residency: {allowed_regions: [eu]}}").Changes[0]
	if !slices.Equal(c.ExcludedEndpoints, []string{"far"}) || !slices.Contains(c.Impact, "leaves variant v2 without an eligible endpoint") {
		t.Errorf("residency: %v", c)
	}

	// Each prediction is compared with the SDK's results for a fixed set of users.
	results := make([]string, 5000)
	for i, step := range []struct {
		keys  string
		moves float64
	}{
		{"percent: 10, value: b", 10}, {"percent: 25.5, value: b", 15.5}, {"percent: 5, value: c", 25.5}, {"match: [0% -> b]", 5},
		{"match: [100% -> b]", 100}, {"match: ['100% -> split a=1,b=1']", 50}, {"match: ['100% -> split a=1,b=1,c=2']", 75},
	} {
		text := "service: web\nflags: {f: {type: string, default: a, " + step.keys + "}}"
		impact := g.diff(text).Changes[0].Impact
		g.apply(text)
		program, err := decide.Compile(g.status("web").Config, nil)
		fatal(t, err)
		var moved float64
		for user, before := range results {
			r, err := program.EvaluateFlag("f", &decide.Request{Unit: fmt.Sprint("user-", user)})
			fatal(t, err)
			if results[user] = r.Variant; r.Variant != before && (i > 0 || r.Variant != "a") {
				moved += 100 / float64(len(results))
			}
		}
		if len(impact) != 1 || !strings.Contains(impact[0], fmt.Sprintf("moves %g%% of", step.moves)) || math.Abs(moved-step.moves) > 2 {
			t.Errorf("%s: predicted %q, moved %.1f%%, want %g%%", step.keys, impact, moved, step.moves)
		}
	}
}

func TestApplySchema(t *testing.T) {
	const path = "../../docs/service.schema.json"
	current, err := apply.Schema()
	fatal(t, err)
	if os.Getenv("UPDATE_SCHEMA") != "" {
		fatal(t, os.WriteFile(path, append(current, '\n'), 0o644))
	}
	if published, _ := os.ReadFile(path); !bytes.Equal(bytes.TrimSpace(published), current) {
		t.Fatal("the schema is outdated; run make docs")
	}
	schema, err := jsonschema.NewCompiler().Compile(path)
	fatal(t, err)
	guide, err := os.ReadFile("../../docs/services/files.md")
	fatal(t, err)
	_, example, _ := strings.Cut(string(guide), "```yaml\n")
	example, _, _ = strings.Cut(example, "```")
	for text, valid := range map[string]bool{
		fullService(t): true, example: true, "variant: v1": false, "{service: a, flag: {}}": false,
		"{service: a, flags: {f: {percent: 101%}}}": false, "{service: a, flags: {f: {type: int}}}": false, "{service: a, rollout: {step: 30}}": false,
	} {
		var doc any
		fatal(t, yaml.Unmarshal([]byte(text), &doc))
		if err := schema.Validate(doc); (err == nil) != valid {
			t.Errorf("%.60s: %v", text, err)
		}
	}
}
