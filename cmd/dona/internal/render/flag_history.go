package render

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// maxContextLine limits an unchanged line of a definition, which may be a long list.
const maxContextLine = 200

var valueList = regexp.MustCompile(`[^\s,'"]+(,[^\s,'"]+)+`)

// abridgeLists shortens the long lists in a definition. A host does so only for very large ones.
func abridgeLists(definition string) string {
	return valueList.ReplaceAllStringFunc(definition, func(list string) string {
		const attribute = "list"
		c := &donav1.Condition{Subject: &donav1.Condition_Attribute{Attribute: attribute}, Operator: donav1.Condition_OPERATOR_IN, Values: strings.Split(list, ",")}
		if !flagrule.IsLong(c) {
			return list
		}
		short := flagrule.Abridge(&donav1.FlagRule{Prerequisites: []*donav1.Condition{c}})
		return strings.TrimPrefix(flagrule.FormatConditions(short.Prerequisites...), attribute+" in ")
	})
}

// FlagChanges shows each change of a flag, with the difference that it made.
func (s Style) FlagChanges(changes ...*donav1.FlagChange) (lines []string) {
	for _, c := range changes {
		heading := fmt.Sprintf("change %d: %s by %s at %s", c.Number, cmp.Or(c.Action, "unknown"), cmp.Or(c.Actor, "unknown"), when(c.UnixMs/1000))
		var details []string
		if c.Reason != "" {
			details = append(details, "  reason: "+c.Reason)
		}
		for _, note := range c.Notes {
			details = append(details, "  note: "+note)
		}
		if c.Before != c.After {
			details = append(details, lineDiff(abridgeLists(c.Before), abridgeLists(c.After))...)
		} else if c.After != "" {
			details = append(details, "  note: the difference cannot be shown")
		}
		lines = append(lines, "", s.Bold(Clean(heading)))
		for _, line := range details {
			if strings.HasPrefix(line, "      ") && len(line) > maxContextLine {
				line = fmt.Sprintf("%.*s...", maxContextLine, line)
			}
			lines = append(lines, Clean(line))
		}
	}
	return lines[min(1, len(lines)):]
}

// FlagDetails draws the owner and use of flags and segments, after a blank line.
func (s Style) FlagDetails(details ...*donav1.FlagDetail) []string {
	if len(details) == 0 {
		return nil
	}
	at := func(unixMS int64, otherwise string) string {
		if unixMS == 0 {
			return otherwise
		}
		return when(unixMS / 1000)
	}
	t := &table{right: columns(5)}
	t.add("NAME", "OWNER", "SERVER ONLY", "CHANGED", "LAST USE", "TYPE ERRORS", "DESCRIPTION")
	for _, d := range details {
		serverOnly := "no"
		if d.Info.GetServerOnly() {
			serverOnly = "yes"
		} else if strings.HasPrefix(d.Flag, flagrule.SegmentPrefix) {
			serverOnly = "-"
		}
		t.add(Clean(d.Flag), dash(d.Info.GetOwner()), serverOnly, at(d.ChangedUnixMs, "unknown"), at(d.LastUsedUnixMs, "none reported"),
			strconv.FormatUint(d.TypeErrors, 10), dash(strings.Join(strings.Fields(d.Info.GetDescription()), " ")))
	}
	return append([]string{""}, t.lines(s)...)
}
