//go:build linux

package api

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestMistakenRulesAreRejectedByEveryCommand(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	s.Write("banned.csv", "1001.0\n1002.0\n")
	for fix, rules := range map[string][]string{
		"as in RU,BY":               {"country in RU BY -> b"},
		"split a=1,b=1":             {"50% -> a", "50% -> b"},
		"write ip cidr 10.0.0.0/8":  {"ip in 10.0.0.0/8 -> b"},
		"export the column as text": {"@unit not_in_file banned.csv -> b"},
	} {
		s.MustPrint(2, fix, "dona flag set web f --type string --default a --match '"+strings.Join(rules, "' --match '")+"'")
		s.Write("web.yaml", "service: web\nflags: {f: {type: string, default: a, match: ['"+strings.Join(rules, "', '")+"']}}")
		for _, command := range []string{"validate", "diff", "apply"} {
			s.MustPrint(3, fix, "dona "+command+" -f web.yaml")
		}
	}
	s.MustPrint(1, "has no service", "dona export --all")
}

func TestStoredMistakesBlockNoOtherEdit(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("web")
	rule := func(attribute, value string) *donav1.TargetingRule {
		return &donav1.TargetingRule{Attribute: attribute, Operator: donav1.TargetingRule_OPERATOR_IN, Values: []string{value}, Variant: "v2"}
	}
	workload.SetFlag(t, s.DialAPI("cluster/admin/operator"), &donav1.FlagRule{Service: "web", Flag: "f", Targeting: []*donav1.TargetingRule{
		rule("country", "RU BY"), rule("ip", "10.0.0.0/8"), rule("targetingKey", "kim"),
	}})
	s.MustPrint(0, "web: unchanged", "dona export web | dona apply --prune -f -")
	s.MustPrint(0, "write ip cidr", "dona flag list web")
	s.MustPrint(0, "write @unit instead", "dona explain web --flag f --attr targetingKey=kim 2>&1")
	s.Sh("dona flag set web f --disabled && dona flag set web f --disabled=false")
	s.Sh("%s", "dona flag set web f --match '100% -> v1' --match 'country in RU BY -> v2' --match 'ip in 10.0.0.0/8 -> v2'")
	s.MustPrint(2, "as in RU,BY", "dona flag set web f --match 'country in RU BY -> v1'")
}

func TestFlagHistoryNamesChangedIDs(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	s.Sh(`for first in 1 2; do seq $first $((first + 50000)) | dona segment set web beta --match '@unit in_file -'; done`)
	s.MustPrint(0, "adds listed values of @unit (1): 50002\n  note: removes listed values of @unit (1): 1\n", "dona segment history web beta")
}

func TestFlagExamplesGetNoWarnings(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost("web")
	s.registerVariants(s.DialSDK("web"), "v1", "v2")
	s.Sh("echo kim | tee beta.txt >banned.csv; dona rollout weights web v1=100")
	pages, err := filepath.Glob(s.Checkout("docs") + "/*/*.md")
	s.Must(err)
	topLevel, err := filepath.Glob(s.Checkout("docs") + "/*.md")
	s.Must(err)
	pages = append(pages, topLevel...)
	commands, files := regexp.MustCompile(`(?m)^ *dona (flag|segment) set (.*\\\n)*.*`), regexp.MustCompile("(?s)```yaml\n(.*?)```")
	hasFlags := regexp.MustCompile(`(?m)^(flags|segments):`)
	var examples int
	for _, page := range append(pages, s.Checkout("README.md")) {
		text, err := os.ReadFile(page)
		s.Must(err)
		scripts := commands.FindAllString(string(text), -1)
		for _, block := range files.FindAllStringSubmatch(string(text), -1) {
			if file := block[1]; hasFlags.MatchString(file) {
				if !strings.Contains(file, "service:") {
					file += "service: shop\n"
				}
				scripts = append(scripts, "dona validate -f - <<'EOF'\n"+file+"EOF")
			}
		}
		// Each page creates its own value flags.
		local := strings.NewReplacer("checkout", "web", " shop ", " "+strings.ToLower(strings.TrimSuffix(filepath.Base(page), ".md"))+" ")
		for _, script := range scripts {
			examples++
			if out := s.Sh("%s", local.Replace(script)); strings.Contains(out, "warning") {
				t.Errorf("%s: %s\n%s", page, script, out)
			}
		}
	}
	if examples < 20 {
		t.Errorf("found only %d examples", examples)
	}
}
