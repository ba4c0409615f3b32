package render

import (
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func memberCells(m *donav1.PluginMember) []string {
	return []string{Clean(m.GetMember()), strings.ToLower(strings.TrimPrefix(m.GetState().String(), "STATE_")), dash(m.GetVersion()), Clean(m.GetDetail())}
}

// PluginMembers is the table of a change's results.
func (s Style) PluginMembers(members []*donav1.PluginMember) []string {
	t := &table{}
	t.add("MEMBER", "STATE", "VERSION", "DETAIL")
	for _, m := range members {
		t.add(memberCells(m)...)
	}
	return t.lines(s)
}

// ClusterPlugins is the table of the cluster's pins on each member; empty if there are none.
func (s Style) ClusterPlugins(pins []*donav1.ClusterPlugin) []string {
	if len(pins) == 0 {
		return nil
	}
	t := &table{}
	t.add("CLUSTER PIN", "KIND", "PINNED", "PREVIOUS", "MEMBER", "STATE", "VERSION", "DETAIL")
	for _, p := range pins {
		for _, m := range p.GetMembers() {
			t.add(append([]string{Clean(p.GetName()), dash(p.GetKind()), dash(p.GetVersion()), dash(p.GetPreviousVersion())}, memberCells(m)...)...)
		}
	}
	lines := append([]string{""}, t.lines(s)...)
	for _, p := range pins {
		text := p.GetName() + " is signed by key " + p.GetKeyId()
		if len(p.GetOlderVersions()) > 0 {
			text += "; older versions: " + strings.Join(p.GetOlderVersions(), ", ")
		}
		if p.GetKeyId() != "" {
			lines = append(lines, Clean(text))
		}
	}
	return lines
}
