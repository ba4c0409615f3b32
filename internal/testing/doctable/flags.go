package doctable

import "regexp"

// flagLine matches a flag in a program's help, with an optional placeholder and [VARIABLE].
var flagLine = regexp.MustCompile(`(?m)^ +(--?[a-z][a-z-]+(?: \S+)?) +(.+?)(?: \[(\w+)\])?$`)

// OfHelp lists the flags in a help text that has one line for each.
func OfHelp(help string) Table {
	table := Table{{"Flag", "Description"}}
	for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
		description := m[2]
		if m[3] != "" {
			description += "; or set " + Code(m[3])
		}
		table = append(table, []string{Code(m[1]), description})
	}
	return table
}
