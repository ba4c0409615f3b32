package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"text/template"

	"github.com/dodona-project/dodona/host/apply"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const settingsPath = "docs/reference/settings.md"

//go:embed settings.tmpl
var settingsTemplate string

// commandFlags has the flag that corresponds to a key, by the key's parent and name. It is a flag
// of the command that the template names above the table, unless it starts with another command.
func commandFlags() map[string]map[string]string {
	rollout := map[string]string{
		"explore_pages": "dona run --explore-pages",
		"inspect":       "dona run --inspect",
		"bake":          "dona run --bake",
	}
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		if s.Flag != "" {
			rollout[s.Key] = "--" + s.Flag
		}
	}
	return map[string]map[string]string{
		"rollout": rollout,
		"rollout.analysis[]": {
			"provider": "--provider", "prometheus_url": "--prometheus", "query": "--query", "config": "--provider-config",
			"min": "--min", "max": "--max", "timeout": "--query-timeout", "interval": "--query-interval", "delay": "--query-delay",
			"initial_delay": "--initial-delay", "failure_limit": "--failure-limit", "skip_steps": "--skip-steps",
			"after_promotion": "--after-promotion", "when": "--when", "advisory": "--advisory",
		},
		"policy": {
			"strategy": "--strategy", "probe": "--probe", "hold_new_variants": "--hold-new-variants", "last_resort": "--last-resort",
			"upstream_timeout": "--upstream-timeout", "reporters": "--reporter", "audit_per_batch": "--audit-per-batch",
			"cross_boundary": "--cross-boundary", "open_paths": "--open-path",
		},
		"policy.residency": {"allowed_regions": "--region", "rule_id": "--rule-id"},
		"policy.strategy":  {"plugin": "--strategy", "config": "--strategy-config"},
		"policy.probe":     {"plugin": "--probe", "config": "--probe-config"},
		"flags.NAME": {
			"description": "--description", "owner": "--owner", "server_only": "--server-only", "type": "--type", "values": "--define",
			"default": "--default", "no_default": "--no-default", "require": "--require", "match": "--match", "percent": "--percent",
			"variant": "--variant", "value": "--value", "disabled": "--disabled",
		},
		"segments.NAME": {"description": "--description", "owner": "--owner", "match": "--match"},
		"ingress[]":     {"allowed_regions": "--region"},
		"sharing":       {"consumers": "--consumer", "allowed_regions": "--region"},
	}
}

// settingsPage renders the reference of service files. It fails unless the template shows every key.
func settingsPage(text string) ([]byte, error) {
	tables := &settingTables{pending: apply.Keys(), flags: commandFlags()}
	t, err := template.New("settings").Funcs(template.FuncMap{"table": tables.table}).Parse(text)
	if err != nil {
		return nil, err
	}
	var page bytes.Buffer
	if err := t.Execute(&page, nil); err != nil {
		return nil, err
	}
	if len(tables.pending) > 0 {
		key := tables.pending[0]
		return nil, fmt.Errorf("add the key %s of %q to a table in settings.tmpl", key.Name, key.Parent)
	}
	return page.Bytes(), nil
}

type settingTables struct {
	pending []apply.Key // not shown yet
	flags   map[string]map[string]string
}

// take removes the named keys of a parent from the pending ones. Without names, it takes all of them.
func (s *settingTables) take(parent string, names []string) (keys []apply.Key, err error) {
	if len(names) == 0 {
		for _, key := range s.pending {
			if key.Parent == parent {
				names = append(names, key.Name)
			}
		}
	}
	for _, name := range names {
		i := slices.IndexFunc(s.pending, func(key apply.Key) bool { return key.Parent == parent && key.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("%q has no key %s, or an earlier table shows it", parent, name)
		}
		keys = append(keys, s.pending[i])
		s.pending = slices.Delete(s.pending, i, i+1)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%q has no keys to show", parent)
	}
	return keys, nil
}

// table renders keys of a parent. It has a column for flags only if one of the keys has a flag.
func (s *settingTables) table(parent string, names ...string) (string, error) {
	keys, err := s.take(parent, names)
	if err != nil {
		return "", err
	}
	flags := s.flags[parent]
	header := []string{"Key", "Type and limits", "Default", "Description"}
	if slices.ContainsFunc(keys, func(key apply.Key) bool { return flags[key.Name] != "" }) {
		header = append(header, "Flag")
	}
	lines := []string{tableRow(header), "|" + strings.Repeat("---|", len(header))}
	for _, key := range keys {
		accepts := strings.TrimSuffix(key.Type+", "+key.Limits, ", ")
		cells := []string{code(key.Name), accepts, key.Default, key.Description, code(flags[key.Name])}
		lines = append(lines, tableRow(cells[:len(header)]))
	}
	return strings.Join(lines, "\n"), nil
}

func tableRow(cells []string) string { return "| " + strings.Join(cells, " | ") + " |" }

func code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}
