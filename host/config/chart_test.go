package config

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/text/units"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
)

const chartSettings = "../../examples/deploy/helm/dodona/host-settings.txt"

// chartRules returns each key's type and its arguments, which the chart checks host.config against.
func chartRules(t *testing.T) map[string][]string {
	text, err := os.ReadFile(chartSettings)
	if err != nil {
		t.Fatal(err)
	}
	rules := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) < 2 {
			t.Fatalf("%s: %q needs a key and a type", chartSettings, line)
		} else if words[0] != "#" {
			rules[words[0]] = words[1:]
		}
	}
	return rules
}

func TestHelmChartListsEverySetting(t *testing.T) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(otherNames)), maps.Keys(others))
	for _, s := range Settings() {
		keys = append(keys, s.Key)
	}
	for _, kind := range pluginKinds {
		keys = append(keys, "plugins."+kind)
	}
	for name := range strings.SplitSeq(pluginSettings, ", ") {
		keys = append(keys, "PLUGIN."+name)
	}
	slices.Sort(keys)
	if !slices.Equal(slices.Sorted(maps.Keys(chartRules(t))), keys) {
		t.Errorf("%s must list:\n%s", chartSettings, strings.Join(keys, "\n"))
	}
}

func TestHelmChartHasTheHostsRanges(t *testing.T) {
	for key, rule := range chartRules(t) {
		problems := func(value string) string {
			path := strings.Split(strings.Replace(key, "PLUGIN", "plugins.probe.mine", 1), ".")
			root, problem := yamldoc.Parse(fmt.Appendf(nil, "{%s: %q%s", strings.Join(path, ": {"), value, strings.Repeat("}", len(path))))
			if problem != nil {
				t.Fatal(key, problem)
			}
			l := loader{config: Defaults(), from: map[string]string{}, values: map[string]string{}}
			l.mapping(root, "", settingsByKey(), 0)
			if len(l.problems) == 0 {
				return ""
			}
			return l.problems[0].Text
		}
		valid, invalid := examplesOf(t, rule[0], rule[1:])
		for _, value := range valid {
			if text := problems(value); text != "" {
				t.Errorf("the chart accepts %s: %q, but it %s", key, value, text)
			}
		}
		for _, value := range invalid {
			if problems(value) == "" {
				t.Errorf("the chart rejects %s: %q, but the host accepts it", key, value)
			}
		}
		if text := problems("?"); rule[0] == "string" && (strings.Contains(text, "between") || strings.Contains(text, "true or false")) {
			t.Errorf("%s needs a type in %s, because it %s", key, chartSettings, text)
		}
		if text := problems(""); len(invalid) > 0 && text == "" && !slices.Contains(valid, "") {
			t.Errorf("the chart rejects an empty %s, but the host accepts it", key)
		}
	}
}

// examplesOf returns values at and just beyond the limits of a rule.
func examplesOf(t *testing.T, kind string, args []string) (valid, invalid []string) {
	for i, arg := range args {
		if arg == "-" {
			continue
		}
		valid = append(valid, strings.Trim(arg, `"`))
		if i > 1 || kind == "enum" || kind == "address" {
			continue
		}
		step := int64(2*i - 1)
		n, err := units.Size(arg)
		beyond := strconv.FormatInt(n+step, 10)
		if kind == "duration" {
			var d time.Duration
			d, err = units.Duration(arg)
			beyond = (d + time.Duration(step)).String()
		}
		if err != nil {
			t.Fatal(arg, err)
		}
		invalid = append(invalid, beyond)
	}
	switch kind {
	case "bool":
		return []string{"true", "off"}, []string{"maybe"}
	case "address":
		return append(valid, "127.0.0.1:7600"), []string{"7600"}
	case "enum":
		return valid, []string{"other"}
	}
	return valid, invalid
}
