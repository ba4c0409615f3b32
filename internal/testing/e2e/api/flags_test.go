//go:build linux

package api

import (
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

func (s *sandbox) registerVariants(client *dona.Client, variants ...string) {
	for _, v := range variants {
		s.registerName(client, v, "", s.Address())
	}
}

// currentFlags waits until the SDK has the host's snapshot of the service web.
func (s *sandbox) currentFlags(client *dona.Client) *dona.Service {
	web := client.Service("web")
	s.Must(web.Ready(s.Context()))
	systest.Until(s, "the SDK to catch up", func() bool { return web.Status().Version == s.WebStatus().GetConfig().GetVersion() })
	return web
}

func TestFlagsGuide(t *testing.T) {
	const page = "docs/services/flags.md"
	s := newSandbox(t, "curl", "script", "stty")
	s.RunOnTerminal(page, strings.ReplaceAll(s.Page(page), "127.0.0.1:7602", "$DONA_HTTP_LISTEN"))
}

func TestValueFlagCommands(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	for _, step := range []struct {
		code          int
		command, want string
	}{
		{0, "flag set web old --percent 100 --variant on", "without endpoints: on. To return a value instead, delete the flag and create it with --type"},
		{2, "flag set web old --type bool", "delete it first"},
		{2, "flag set web dark --value true", "only to value flags"},
		{0, "flag set web dark --type bool --value on", "no effect at 0%"},
		{2, "flag set web dark --match 'a = b -> 7'", "must be true or false"},
		{2, "flag set web dark --require 'flag(old)'", "is a routing flag"},
		{2, "flag set web size --type number", "requires --default"},
		{2, "flag set web size --type number --no-default", "add --default, --match or --define"},
		{0, "flag set web dark --owner kim --reason \"$(printf 'subject\\n\\nbody')\" >/dev/null && dona flag history web dark", "subject body"},
		{2, "flag set web size --type number --default 1,5", "must be a number"},
		{2, "flag set web size --type json --default 5", "object or array"},
		{2, "flag set web text --type string --default a --match '5% -> a=1,b=1'", "split VALUE=WEIGHT"},
		{0, `flag set web text --type string --default '' --match 'a = b -> "<ü>, 007"'`, `"<ü>, 007"`},
		{0, "explain web --json", `{"flag":"text","value":"",`},
		{0, "flag set web size --type number --default -1 --define large=50 --match 'tenant = 42 -> large'", "large"},
		{1, "flag set web dark --match 'segment(staff) -> true'", "segment staff, which is missing"},
		{0, "segment set web staff --match 'email ends_with/i @example.com and flag(size) in 50,-1'", "flag(size) in large,value-"},
		{0, "flag set web dark --match 'segment(staff) -> true'", "segment(staff) -> true"},
		{0, "explain web --attr email=A@EXAMPLE.COM", "is true: REASON_TARGETING_MATCH"},
		{0, "explain web --flag dark", "email ends_with/i @example.com: no match (email is missing)"},
		{0, "explain web --flag dark --attr email=a@example.com --attr email=b", "is true: REASON_TARGETING_MATCH"},
		{0, `explain web --flag dark --attr 'email:json={"a": 1}'`, "wrong type (email is not a string but an object)"},
		{1, "explain web --flag none", "has no flag"},
		{1, "flag set web size --require 'flag(dark)'", "cycle: size -> dark -> segment:staff -> size"},
		{1, "flag set web text --require 'flag(size)'", `has no variant "true"`},
		{1, "flag set web size --no-match --undefine large", `has no variant "large"`},
		{1, "flag delete web size", "segment staff depends on flag size"},
		{0, "segment list web", "segment staff is used by flag dark"},
		{1, "segment delete web staff", "flag dark depends on segment staff"},
		{0, "flag set web size --default 3 --disabled", "disabled"},
		{0, "explain web --flag size --attr tenant:int=42", "is 3: REASON_DISABLED"},
		{0, "explain web --flag dark --attr tenant:int=42", "no match (it serves 3)"},
		{0, "flag set web old --match '@now after 2099-01-01 -> split a=1,b=3'", "a=1,b=3"},
		{0, "explain web --flag old --unit u --attr @now=2099-01-02", "of 4; a below 1; b below 4"},
		{0, "flag set web old --no-match --json", `"rollout_variant":"on","version":`},
		{0, "flag list web", "SEGMENT"},
		{1, "flag set web drak --disabled", "nothing was disabled. Did you mean flag dark?"},
		{1, "explain web --flag drak", "has no flag"},
		{0, "flag set web drak --type bool --disabled", "no existing flag was changed. Did you mean flag dark?"},
		{1, "flag set wbe dark --disabled", "Did you mean service web?"},
		{2, "flag set web dark --match 'targetingKey = u1 -> true'", "write @unit instead"},
		{2, "segment set web few --match '5% by targetingKey'", `remove "by targetingKey"`},
		{2, "flag set web dark --match 'v > 1.2.3 -> true'", "use semver_gt"},
		{0, "flag set web dark --percent 99.99 && dona explain web --flag dark --unit u", "below 9999: match"},
		{0, "flag set web dark --default true --disabled", "its default, which is true"},
		{0, "flag set web dark --disabled=false", "dark"},
		{1, "flag set web dark --disabled", "still on, because its default is true; to turn it off, run: dona flag set web dark --default false"},
		{0, "explain web --flag dark", "is true: REASON_DISABLED"},
		{0, "flag set web dark --default false && dona explain web --flag dark", "is false: REASON_DISABLED"},
		{0, "flag set web text --no-match", `on     ""`},
		{0, "flag set web text --define a=a --default b --json", `"values":[{"variant":"a",`},
		{0, "attest fetch web --out report && cat report/*.json", "definition_sha256"},
		{0, "service delete web && dona flag set web dark --type string --default new && dona segment list web", "has no segments"},
		{0, "store check --json", `"chain":"web"`},
	} {
		s.MustPrint(step.code, step.want, "dona "+step.command)
	}
}

func TestRollbackCoversExtendedFlags(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("web")
	client := s.DialSDK("web")
	s.registerVariants(client, "v1", "v2")
	s.Sh(`dona flag set web route --match '@unit = alice -> split v1=0,v2=1'
		dona flag set web label --type string --default none --value v2 --percent 100 --require 'flag(route) in v2'
		dona rollout start web --canary v2 --stable v1 --steps 50,100 --step 1h
		dona rollout abort web`)
	if got := s.WebStatus().GetRollout().GetCanaryFlags(); !slices.Equal(got, []string{"route"}) {
		t.Errorf("flags that still route to the canary: %q", got)
	}
	expect := func(variant, label string) {
		t.Helper()
		web, alice := s.currentFlags(client), dona.Request{Unit: "alice"}
		pick, err := web.Pick(t.Context(), alice)
		s.Must(err)
		pick.Cancel()
		systest.Until(s, "an exposure to "+label, func() bool {
			if e, err := web.Flag(t.Context(), "label", alice); e.Value.Text("") != label || pick.Endpoint.Variant != variant {
				t.Fatalf("variant %s, label %+v, %v; want %s and %s", pick.Endpoint.Variant, e, err, variant, label)
			}
			return slices.ContainsFunc(s.WebStatus().GetExposures(), func(e *donav1.ExposureCount) bool { return e.Flag == "label" && e.Variant == label })
		})
	}
	expect("v2", "v2")
	s.Sh("dona rollout rollback web")
	expect("v1", "none")
}
