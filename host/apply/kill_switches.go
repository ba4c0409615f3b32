package apply

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/textfile"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// killSwitchesKey lists the flags of an export that were disabled outside a file, so that a
// restored one is not taken for a flag that a file may enable. It defines an anchor, as every
// x- key must.
const killSwitchesKey = "x-kill-switches"

func killSwitchesCodec(names *[]string) codec { return set(names, limits.FlagsPerService, nil) }

// markKillSwitches adds killSwitchesKey to the export of a service that has a kill switch.
func markKillSwitches(content string, s *state) string {
	var names []string
	for _, f := range s.flags {
		if f.Disabled && !s.disabledByFile[f.Flag] {
			names = append(names, f.Flag)
		}
	}
	if len(names) == 0 {
		return content
	}
	list := killSwitchesCodec(&names).write()
	list.Anchor = "kill-switches"
	mark := render(codec{write: func() *yaml.Node {
		return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{stringNode(killSwitchesKey), list}}
	}})
	return strings.Replace(content, "\nflags:\n", "\n"+mark+"flags:\n", 1)
}

// markedKillSwitches returns the lists under killSwitchesKey, by the first line of their document.
// It decodes the file again, because the parser omits a key that defines an anchor. Such a key may
// also be the author's own, so no content is an error.
func markedKillSwitches(content string) map[int][]string {
	text, err := textfile.Decode([]byte(content))
	if err != nil || !bytes.Contains(text, []byte(killSwitchesKey)) {
		return nil
	}
	lists := map[int][]string{}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var doc yaml.Node
		if err := decoder.Decode(&doc); err != nil { // the end, or an error that the parser has reported
			return lists
		}
		root := doc.Content[0]
		if root.Kind != yaml.MappingNode {
			continue
		}
		_, list := child(root, killSwitchesKey)
		if list == nil || list.Kind != yaml.SequenceNode {
			continue
		}
		for _, item := range list.Content {
			lists[root.Line] = append(lists[root.Line], item.Value)
		}
	}
}

// restoresKillSwitch reports whether the document disables a flag and marks it as a kill switch.
func (p *plan) restoresKillSwitch(key string) bool {
	declared := p.doc.flags[key]
	return declared != nil && declared.Disabled && slices.Contains(p.doc.killSwitches, key)
}

// planKillSwitches writes the restored kill switches that a file had disabled, if their definitions
// do not change anyway.
func (p *plan) planKillSwitches(desired *spec) {
	var all settings
	for _, key := range slices.Sorted(maps.Keys(desired.flags)) {
		path := "flags." + key
		if !p.base.disabledByFile[key] || !p.restoresKillSwitch(key) {
			continue
		}
		if all == nil {
			all = desired.settings()
		}
		if p.change(path) == nil {
			text := all[path].brief()
			p.result.Changes = append(p.result.Changes, &donav1.SettingChange{Path: path, Action: "update", Before: text, After: text})
			p.steps = append(p.steps, step{all[path].keys, all[path].set})
		}
		change := p.change(path)
		change.Impact = append(change.Impact, "makes it a kill switch, which files can enable only with --enable")
	}
}
