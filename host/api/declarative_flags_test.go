package api_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/apply"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// flagFile returns a file with the flag f, given as the keys of a flow mapping.
func flagFile(keys string) string { return "service: web\nflags: {f: {" + keys + "}}" }

var withEnable = &donav1.ApplyRequest{Enable: []string{"web/f"}}

func (g gitops) storedFlag() *donav1.FlagRule {
	g.t.Helper()
	for _, f := range g.status("web").Config.Flags {
		if f.Flag == "f" {
			return f
		}
	}
	return nil
}

// expectServed checks the JSON value that the flag f has for 50 users.
func (g gitops) expectServed(want string) {
	g.t.Helper()
	program, err := decide.Compile(g.status("web").Config, nil)
	fatal(g.t, err)
	values := map[string]string{}
	for _, v := range g.storedFlag().GetValues() {
		values[v.Variant] = v.Json
	}
	for user := range 50 {
		r, err := program.EvaluateFlag("f", &decide.Request{Unit: fmt.Sprint(user)})
		if err != nil || values[r.Variant] != want {
			g.t.Fatalf("user %d gets %s, %v; want %s", user, values[r.Variant], err, want)
		}
	}
}

func (g gitops) disable() {
	g.t.Helper()
	f := g.storedFlag()
	f.Disabled = true
	_, err := g.client.SetFlag(ctx(g.t), &donav1.SetFlagRequest{Rule: f})
	fatal(g.t, err)
}

func (g gitops) expectWarning(result *donav1.ServiceChanges, want string) {
	g.t.Helper()
	if !strings.Contains(strings.Join(result.Warnings, "\n"), want) {
		g.t.Errorf("warnings %q, want %q", result.Warnings, want)
	}
}

func TestApplyOfATrueDefaultDoesNotInvertThePercentage(t *testing.T) {
	g := newGitops(t)
	g.expectProblems(serviceFile(flagFile("type: bool, default: true, percent: 10")), "flags.f.percent: turns the flag off for these users")
	g.apply(flagFile("type: bool, default: false, percent: 100"))
	g.expectServed("true")
	g.expectWarning(g.apply(flagFile("type: bool, default: true, percent: 100")), "keeps serving true to its percentage")
	g.expectServed("true")

	// Released versions read an omitted value as false here, and stored it.
	g.apply(flagFile("type: bool, default: true, percent: 100, value: false"))
	g.expectUnchanged(flagFile("type: bool, default: true, percent: 100"))
	g.expectServed("false")
	g.expectWarning(g.apply(flagFile("type: bool, default: false, percent: 100")), "served false to its percentage and now serves true")
	g.expectServed("true")
}

func TestExportAcceptsOrdinaryEdits(t *testing.T) {
	for _, c := range []struct{ keys, old, next, served string }{
		{"type: number, default: 20", "default: 20", "default: 25", "25"},
		{"type: number, default: -1.5", "default: -1.5", "default: -2", "-2"},
		{"type: string, default: Hello world", "Hello world", "Good morning", `"Good morning"`},
		{"type: string, default: a, match: ['100% -> \"b c\"']", "b c", "d e", `"d e"`},
		{"type: json, default: {limit: 1}", "limit: 1", "limit: 2", `{"limit":2}`},
		{"type: number, values: {small: 1}, allow_unnamed: true, default: 20", "default: 20", "default: 25", "25"},
	} {
		g := newGitops(t)
		g.apply(flagFile(c.keys))
		exported := g.export()
		if strings.Contains(exported, "value-") || strings.Contains(exported, "values") != strings.Contains(c.keys, "values") {
			t.Errorf("the export has generated names:\n%s", exported)
		}
		g.apply(strings.Replace(exported, c.old, c.next, 1))
		g.expectServed(c.served)
	}
}

func TestApplyRejectsNamesThatReadAsOtherValues(t *testing.T) {
	g := newGitops(t)
	for _, keys := range []string{
		"type: number, values: {'20': 25}, default: 20",
		"type: bool, values: {'false': true, other: false}, default: other",
		"type: string, values: {red: blue, other: red}, default: other",
	} {
		g.expectProblems(serviceFile(flagFile(keys)), "reads as a value but stands for")
	}

	// A flag that already has such a name keeps it.
	f := &donav1.FlagRule{}
	fatal(t, prototext.Unmarshal([]byte(`service: "web" flag: "f" type: FLAG_TYPE_NUMBER values {variant: "20" json: "25"} default_variant: "20"`), f))
	_, err := g.client.SetFlag(ctx(t), &donav1.SetFlagRequest{Rule: f})
	fatal(t, err)
	g.expectWarning(g.expectUnchanged(flagFile("type: number, values: {'20': 25}, default: '20'")), "rename it")
}

func TestApplyKeepsAKillSwitch(t *testing.T) {
	const dark, inverted = "type: bool, percent: 100", "type: bool, default: true, percent: 100, value: false"
	for name, c := range map[string]struct{ before, off, file, enabled string }{
		"disabled is omitted": {dark, "false", flagFile(dark), "true"},
		"disabled is false":   {dark, "false", flagFile(dark + ", disabled: false"), "true"},
		"new rule":            {dark, "false", flagFile("type: bool, match: [100% -> true]"), "true"},
		"true default":        {dark, "false", flagFile("type: bool, default: true"), "true"},
		"false default":       {inverted, "true", flagFile("type: bool, default: false"), "false"},
		"no default":          {dark, "false", flagFile(dark + ", no_default: true"), "true"},
		"new named value":     {"type: number, values: {a: 1}, default: a", "1", flagFile("type: number, values: {a: 2}, default: a"), "2"},
		"new type":            {dark, "false", flagFile("type: number, default: 1"), "1"},
		"pruned":              {dark, "false", "service: web", ""},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGitops(t)
			g.apply(flagFile(c.before))
			g.disable()
			g.expectWarning(g.diff(c.file, withPrune), "apply with --enable web/f")
			g.expectWarning(g.apply(c.file, withPrune), "apply with --enable web/f")
			if g.expectServed(c.off); !g.storedFlag().Disabled {
				t.Fatal("the flag is enabled")
			}
			if g.apply(c.file, withPrune, withEnable); c.enabled != "" {
				g.expectServed(c.enabled)
			} else if g.storedFlag() != nil {
				t.Error("the flag was not deleted")
			}
			g.expectWarning(g.expectUnchanged(c.file, withPrune, withEnable), "--enable web/f has no effect")
		})
	}
}

func TestApplyAroundADisabledFlag(t *testing.T) {
	g := newGitops(t)
	const keys = "type: bool, match: [segment(s) -> true]"
	g.apply(flagFile(keys) + "\nsegments: {s: {match: [plan = pro]}}")
	g.disable()
	g.expectWarning(g.expectUnchanged("service: web", withPrune), "segment s is not deleted")
	g.expectProblems(serviceFile(g.export(), withEnable), "despite --enable")
	g.expectProblems(serviceFile("service: web", withEnable), "despite --enable")
	g.expectProblems(serviceFile(flagFile(keys), &donav1.ApplyRequest{Enable: []string{"web/typo"}}), `has no flag "typo"`)
	g.expectWarning(g.apply(flagFile(keys+", default: true, disabled: true")), "all users get its new default")
	g.expectServed("true")
	for _, entry := range []string{"f", "other/f", "web/"} {
		if _, err := g.rpc.Apply(ctx(t), serviceFile(flagFile(keys), &donav1.ApplyRequest{Enable: []string{entry}})); !strings.Contains(fmt.Sprint(err), "must be SERVICE/FLAG") {
			t.Errorf("enable %s: %v", entry, err)
		}
	}
}

func TestApplyKeepsAKillSwitchThatArrivesBeforeTheCommit(t *testing.T) {
	applyOnBothStores(t, func(t *testing.T, g gitops, st *hookedStore) {
		g.apply(flagFile("type: bool, percent: 50"))
		st.before.Store(new(g.disable))
		g.expectWarning(g.apply(flagFile("type: bool, percent: 100, disabled: false")), "stays disabled")
		g.expectServed("false")
	})
}

func TestApplyOfDescriptionOwnerAndReason(t *testing.T) {
	g := newGitops(t)
	flags := donav1.NewFlagsClient(g.conn)
	expectInfo := func(want *donav1.FlagInfo) {
		t.Helper()
		reply, err := flags.ListFlags(ctx(t), &donav1.ListFlagsRequest{Service: "web", Flag: "f"})
		fatal(t, err)
		if got := reply.Flags[0].Info; !proto.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	g.apply(flagFile(`type: bool, description: "Dark\ntheme", owner: design, server_only: true`)+"\nsegments: {s: {owner: sales}}", &donav1.ApplyRequest{Reason: "launch"})
	full := &donav1.FlagInfo{Description: "Dark\ntheme", Owner: "design", ServerOnly: true}
	expectInfo(full)
	g.expectUnchanged(g.export(), withPrune)
	if !strings.Contains(g.export(), "owner: sales") {
		t.Errorf("export:\n%s", g.export())
	}
	g.apply(flagFile("type: bool, percent: 5"))
	expectInfo(full)

	reviewed := &donav1.ApplyRequest{ExpectedRevisions: map[string]string{"web": g.diff("service: web").Revision}}
	g.apply(flagFile("type: bool, percent: 5, owner: ''"))
	expectInfo(&donav1.FlagInfo{Description: full.Description, ServerOnly: true})
	g.expectProblems(serviceFile(flagFile("type: bool"), reviewed), "is at revision")

	g.expectWarning(g.apply(flagFile("type: string, default: a"), withPrune, &donav1.ApplyRequest{Reason: "retype"}), "stays server-only")
	expectInfo(&donav1.FlagInfo{ServerOnly: true})
	g.expectWarning(g.apply(flagFile("type: string, default: a, server_only: false, owner: web")), "browsers can read it")
	expectInfo(&donav1.FlagInfo{Owner: "web"})
	g.expectProblems(serviceFile(flagFile("type: bool, owner: "+strings.Repeat("x", 257))), "flags.f.owner")

	history, err := flags.ListFlagChanges(ctx(t), &donav1.ListFlagChangesRequest{Service: "web", Flag: "f"})
	fatal(t, err)
	if all := history.Changes; all[1].Reason != "retype" || all[len(all)-1].Reason != "launch" {
		t.Errorf("history: %v", all)
	}
}

func TestApplyReadsCommentsAndExplainsAnUnquotedAt(t *testing.T) {
	g := newGitops(t)
	comments := &donav1.ApplyRequest{Files: []*donav1.ServiceFile{{Name: "old.yaml", Content: "---\n# service: retired\n"}}}
	g.apply("service: web", comments)
	g.expectProblems(comments, "old.yaml:1:1: no file defines a service")
	for text, at := range map[string]string{
		"service: web\nflags:\n  f:\n    match:\n      - @unit in u1 -> v2\n": ":5:9: ",
		"service: web\nflags:\n  f:\n    match: [@unit in u1 -> v2]\n":        ":4:13: ",
	} {
		g.expectProblems(serviceFile(text), at+"is not valid YAML: quote a value that starts with @")
	}
}

func TestOfflineValidationAgreesWithDiff(t *testing.T) {
	g := newGitops(t)
	g.variant("web", "v1")
	for text, valid := range map[string]bool{
		fullService(t):                        true,
		flagFile("percent: 101, colour: red"): false,
		flagFile("type: number, default: 1, match: [ip cidr 10.0.0 -> 1]"):   false,
		flagFile("type: bool, require: [segment(gone)]"):                     false,
		flagFile("type: bool, require: [flag(f)]"):                           false,
		"service: web\nrollout: {steps: [50, 20, 100]}\n---\nservice: web\n": false,
		flagFile("type: bool, default: true, percent: 10"):                   false,
		flagFile("match: [city in New York -> v1]"):                          false,
		flagFile("match: [50% -> v1, 50% -> v2]"):                            false,
		flagFile("match: [50% -> v1], percent: 20, variant: v2"):             false,
		flagFile("type: bool, require: [ip in 10.0.0.0/8]"):                  false,
		flagFile("type: number, values: {'1': 2}, default: 1"):               false,
		"service: web\nflags:\n\tf: {}":                                      false,
	} {
		req := serviceFile(text, withPrune)
		online, err := g.rpc.Diff(ctx(t), req)
		fatal(t, err)
		offline, err := apply.Validate(req)
		fatal(t, err)
		if (len(offline.Problems) == 0) != valid || fmt.Sprint(offline.Problems) != fmt.Sprint(online.Problems) {
			t.Errorf("%.60q: offline %v, on the host %v", text, offline.Problems, online.Problems)
		}
	}
	reply, err := apply.Validate(serviceFile(flagFile("type: bool, require: [segment(elsewhere)]")))
	g.expectWarning(g.accepted(reply, err), "the host must have: segment elsewhere")
}

// Users keep their exports, so do not update this one.
func TestApplyOfAReleasedExportChangesNothing(t *testing.T) {
	const released = `service: web
segments:
  s:
    match:
      - agent contains a;b
flags:
  f:
    type: json
    values:
      value-%s:
        a: 1
        b: 2
    default: value-%[1]s
  g:
    type: number
    values:
      "20": 20
      "25": 25
    default: "20"
    require:
      - flag(f) in value-%[1]s
      - id not_in $me
    match:
      - id in a;b,"c d" -> 25
`
	hash := fmt.Sprintf("%.4x", sha256.Sum256([]byte(`{"b":2,"a":1}`)))
	g, file := newGitops(t), fmt.Sprintf(released, hash)
	g.expectProblems(serviceFile(file), `segments.s.match[0]: value "a;b" looks like a list`, "looks like a variable", `flags.g.match[0]: value "a;b" looks like a list`)
	for _, text := range []string{
		`flag: "segment:s" type: FLAG_TYPE_SEGMENT targeting {conditions {attribute: "agent" operator: OPERATOR_CONTAINS values: "a;b"}}`,
		`flag: "f" type: FLAG_TYPE_JSON values {variant: "value-HASH" json: '{"b":2,"a":1}'} default_variant: "value-HASH"`,
		`flag: "g" type: FLAG_TYPE_NUMBER values {variant: "20" json: "20"} values {variant: "25" json: "25"} default_variant: "20"
			prerequisites {flag: "f" values: "value-HASH"} prerequisites {attribute: "id" operator: OPERATOR_NOT_IN values: "$me"}
			targeting {attribute: "id" operator: OPERATOR_IN values: ["a;b", "c d"] variant: "25"}`,
	} {
		f := &donav1.FlagRule{}
		fatal(t, prototext.Unmarshal([]byte(`service: "web" `+strings.ReplaceAll(text, "HASH", hash)), f))
		_, err := g.client.SetFlag(ctx(t), &donav1.SetFlagRequest{Rule: f})
		fatal(t, err)
	}
	g.expectWarning(g.expectUnchanged(file, withPrune), "is one literal value")
	g.expectProblems(serviceFile(strings.Replace(file, "id in a;b", "id in a;c", 1)), "looks like a list")
	if changes := g.apply(strings.Replace(file, `default: "20"`, "default: 30", 1)).Changes; len(changes) != 1 {
		t.Errorf("after editing the default: %v", changes)
	}
}
