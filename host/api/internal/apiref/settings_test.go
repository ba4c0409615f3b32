package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/apply"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestSettingsPageIsFresh(t *testing.T) {
	want, err := settingsPage(settingsTemplate)
	if err != nil {
		t.Fatal(err)
	}
	if sources(t, settingsPath) != string(want) {
		t.Errorf("%s is stale; run make docs", settingsPath)
	}
}

func TestSettingsPageShowsEachKeyOnce(t *testing.T) {
	for replacement, want := range map[string]string{
		`"standby"`:                  "add the key bake",
		`"standby" "bake" "standby"`: "an earlier table shows it",
		`"standby" "bake" "boil"`:    "has no key boil",
	} {
		_, err := settingsPage(strings.Replace(settingsTemplate, `"standby" "bake"`, replacement, 1))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %s: got error %v, want %q", replacement, err, want)
		}
	}
}

func TestFlagsOfSettingsExist(t *testing.T) {
	commands := map[string]string{
		"rollout": "dona rollout start", "policy": "dona policy set", "flags": "dona flag set",
		"segments": "dona segment set", "ingress[]": "dona ingress set", "sharing": "dona share set",
	}
	cli := sources(t, "docs/reference/cli.md")
	keys := apply.Keys()
	for parent, flags := range commandFlags() {
		for name, text := range flags {
			if !slices.ContainsFunc(keys, func(key apply.Key) bool { return key.Parent == parent && key.Name == name }) {
				t.Errorf("%s has no key %s", parent, name)
			}
			command, flag, _ := strings.Cut(text, "--")
			if command = strings.TrimSpace(command); command == "" {
				section, _, _ := strings.Cut(parent, ".")
				command = commands[section]
			}
			_, help, _ := strings.Cut(strings.ReplaceAll(cli, "`", ""), "# "+command+"\n")
			help, _, _ = strings.Cut(help, "\n##")
			if !regexp.MustCompile(`(?m)^\W*(-\w, )?--` + flag + `\s`).MatchString(help) {
				t.Errorf("%s.%s: %s has no flag --%s", parent, name, command, flag)
			}
		}
	}
}

// The page takes some limits from annotations, which validation does not read.
func TestDocumentedRolloutLimitsApply(t *testing.T) {
	upperBound := regexp.MustCompile(`to ([\d,.]+[hm]?)$`)
	var checked int
	for _, key := range apply.Keys() {
		bound := upperBound.FindStringSubmatch(key.Limits)
		isNumeric := slices.Contains([]string{"duration", "integer", "number"}, key.Type)
		if bound == nil || !isNumeric || !strings.HasPrefix(key.Parent, "rollout") {
			continue
		}
		checked++
		most := strings.ReplaceAll(bound[1], ",", "")
		if problems := validateWith(t, key, most); problems != "" {
			t.Errorf("%s: %s is rejected: %s", key.Name, most, problems)
		}
		if excess := justAbove(t, most); !strings.Contains(validateWith(t, key, excess), key.Name) {
			t.Errorf("%s: %s is accepted", key.Name, excess)
		}
	}
	if checked < 20 {
		t.Errorf("checked only %d limits", checked)
	}
}

func justAbove(t *testing.T, limit string) string {
	t.Helper()
	if d, err := time.ParseDuration(limit); err == nil {
		return (d + time.Second).String()
	}
	n, err := strconv.ParseFloat(limit, 64)
	if err != nil {
		t.Fatal(err)
	}
	return strconv.FormatFloat(n+1, 'f', -1, 64)
}

// validateWith returns the problems of an otherwise valid file in which a key of the rollout has a value.
func validateWith(t *testing.T, key apply.Key, value string) string {
	t.Helper()
	setting := key.Name + ": " + value
	switch {
	case key.Parent == "rollout.steps[]":
		setting = "steps: [{percent: 100, " + setting + "}]"
	case key.Name == "timeout":
		setting = "analysis: [{name: a, provider: exec, when: each-step, " + setting + "}]"
	case key.Parent == "rollout.analysis[]":
		setting = "step: 24h, analysis: [{name: a, provider: exec, " + setting + "}]"
	case key.Name == "latency_percentile":
		setting += ", max_latency: 1s"
	}
	file := &donav1.ServiceFile{Name: "f", Content: "service: web\nrollout: {auto: true, " + setting + "}"}
	reply, err := apply.Validate(&donav1.ApplyRequest{Files: []*donav1.ServiceFile{file}})
	if err != nil {
		t.Fatal(err)
	}
	if len(reply.Problems) == 0 {
		return ""
	}
	return fmt.Sprint(reply.Problems)
}
