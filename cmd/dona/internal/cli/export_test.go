//go:build unix

package cli

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// flagValues holds, by flag type, values that YAML, the rule syntax or a name could misread.
var flagValues = map[string][]string{
	"routing": {"v1", "v2", "true", "010", "1.10", "null", "split"},
	"bool":    {"true", "false", "on", "no", "True"},
	"number":  {"20", "25", "-1", "0.5", "1.0", "1", "1e3", "1E+3", "-0", "12345678901234567890"},
	"string": {"a", "b", "", " a ", "two words", "a,b", "x=y", "null", "true", "010", "1.10", "split", "#00f", "é😀", `"`, `"a"`, `\`, "a\nb", "->",
		"<b>", "[a]", "value-0123abcd", "\u2028", "a;b", "50%"},
	"json": {`{}`, `[]`, `{"a":1,"b":2}`, `{"b":2,"a":1}`, `{"a": [1.0, null, "x y"]}`, `["\u00e9"]`, `["é"]`, `{"n":12345678901234567890}`, `["<&>"]`, `{"":"->"}`},
}

// randomFlagSet returns the options of a dona flag set for the flag that is named after
// kind. The command may be invalid.
func randomFlagSet(r *rand.Rand, kind string) []string {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	name := func() string { return pick("a", "b", "on", "20", "1", "true", "big") }
	value := func() string {
		return pick(name(), pick(flagValues[kind]...), pick(flagValues[kind]...), pick(flagValues[kind]...))
	}
	word := func(text string) string { return pick(text, strconv.Quote(text)) }
	condition := func() string {
		other := pick("bool", "number", "string", "json")
		return pick("country in CH,DE", `city not_in/i "Washington, DC"`, "12.5% by tenant", "not beta exists", "@now after 2026-01-01", "os semver_lt 17",
			"flag(bool)", "flag(routing) in v1,010", "flag("+other+") in "+word(pick(flagValues[other]...)), "flag("+other+") in "+word(name()))
	}
	args := []string{kind, "--type=" + kind}
	for range 1 + r.IntN(2) {
		args = append(args, pick(
			"--default="+value(), "--default="+value(), "--no-default", "--value="+value(), "--variant="+value(), "--percent="+pick("0", "0.01", "50", "100"),
			"--define="+name()+"="+pick(flagValues[kind]...), "--undefine="+value(), "--disabled="+pick("true", "false"),
			"--match="+condition()+" -> "+word(value()), "--match="+condition()+" -> "+word(value()), "--no-match",
			"--match="+condition()+" -> split "+word(value())+"=1,"+word(value())+"=2", "--require="+condition(), "--no-require",
			"--description="+pick(flagValues["string"]...), "--owner="+value(), "--server-only="+pick("true", "false"),
		))
	}
	return args
}

// After any sequence of dona flag set, the export changes nothing when it is applied, is
// valid without a host, and recreates the service.
func TestExportOfRandomFlagsRoundTrips(t *testing.T) {
	systest.Long(t)
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { exportRandomFlags(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

// exportRandomFlags makes fewer than 100 applies, which is the burst that a host allows.
func exportRandomFlags(t *testing.T, r *rand.Rand) {
	s := systest.New(t, systest.Programs(t))
	address := s.Address()
	s.Start("host", nil, s.Program("dona-host"), "--dev", "--data-dir", s.Path("data"), "--grpc-listen", address, "--bootstrap-listen", s.Address(), "--http-listen", s.Address())
	dona := func(stdin string, args ...string) (output string, ok bool) {
		a, out, errOut := testApp(map[string]string{"DONA_HOST": address})
		a.Stdin = strings.NewReader(stdin)
		if run(t.Context(), a, append([]string{"--timeout=2m"}, args...)) != 0 {
			return errOut.String(), false
		}
		return out.String(), true
	}
	systest.Until(t, "the host", func() bool { _, ok := dona("", "services"); return ok })

	for accepted, tried := 0, 0; accepted < 75; tried++ {
		args := randomFlagSet(r, []string{"routing", "bool", "number", "string", "json"}[r.IntN(5)])
		if out, ok := dona("", append([]string{"flag", "set", "web"}, args...)...); !ok && tried > 300 {
			t.Fatalf("only %d commands were accepted: %s", accepted, out)
		} else if !ok {
			continue
		}
		exported, _ := dona("", "export", "web")
		expect := func(want, stdin string, command ...string) {
			t.Helper()
			if out, ok := dona(stdin, command...); !ok || !strings.Contains(out, want) {
				t.Fatalf("after %q:\n%s\ndona %s:\n%s", args, exported, command, out)
			}
		}
		expect("web: unchanged", exported, "apply", "--prune", "-f", "-")
		expect("web: valid", exported, "validate", "--prune", "-f", "-")
		if accepted++; accepted%5 == 0 {
			name := fmt.Sprint("copy-", accepted)
			copied := strings.Replace(exported, "service: web", "service: "+name, 1)
			expect(": applied", copied, "apply", "-f", "-")
			// Files store JSON values with sorted keys.
			expect(strings.ReplaceAll(copied, `\"b\":2,\"a\":1`, `\"a\":1,\"b\":2`), "", "export", name)
		}
	}
}
