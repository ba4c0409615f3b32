package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// helpWidth is the column at which flag descriptions wrap.
const helpWidth = 100

const rootExample = `  dona-host --dev &   # the control plane
  dona proxy --listen 127.0.0.1:8080 --service web &
  dona run web --variant v1 -- python3 -m http.server -b 127.0.0.1 {port} &
  dona status web`

const rootFooter = `Run "dona COMMAND --help" for its examples, its flags and the global options, such as --host.
Exit codes: 0 success, 1 operation failed, 2 invalid command line, 3 invalid configuration,
4 safety check failed, 5 verification failed or diff found changes, 9 a watch lost its host,
130 interrupted. dona run, dona compare and dona rollout watch have more; see their help.`

// helpText returns the help of a command. It shows Short before Long, so Long should not repeat it.
func helpText(cmd *cobra.Command) string {
	if !cmd.HasParent() {
		return rootHelp(cmd)
	}
	parts := []string{cmd.Short + "."}
	if cmd.Example != "" {
		parts = append(parts, "Examples:\n"+cmd.Example)
	}
	parts = append(parts, "Usage:\n  "+usageLine(cmd))
	if cmd.Long != "" {
		parts = append(parts, cmd.Long)
	}
	for _, s := range commandSections(cmd) {
		parts = append(parts, describeCommands(s))
	}
	for _, s := range append(flagSections(cmd), globalFlags(cmd)) {
		set := &pflag.FlagSet{} // the zero value does not sort
		for _, f := range s.items {
			set.AddFlag(f)
		}
		parts = append(parts, s.title+":\n"+strings.TrimRight(set.FlagUsagesWrapped(helpWidth), "\n"))
	}
	if cmd.HasSubCommands() {
		parts = append(parts, fmt.Sprintf(`Run "%s COMMAND --help" for a command's examples and flags.`, cmd.CommandPath()))
	}
	return strings.Join(parts, "\n\n") + "\n"
}

// rootHelp fits one screen. The help of each command describes the global options.
func rootHelp(root *cobra.Command) string {
	parts := []string{root.Short + ".", "Examples:\n" + root.Example}
	sections := commandSections(root)
	for _, s := range sections[:describedGroups] {
		parts = append(parts, describeCommands(s))
	}
	more := "More commands:"
	for _, s := range sections[describedGroups:] {
		var names []string
		for _, c := range s.items {
			names = append(names, c.Name())
		}
		more += fmt.Sprintf("\n  %-15s %s", s.title, strings.Join(names, ", "))
	}
	return strings.Join(append(parts, more, rootFooter), "\n\n") + "\n"
}

func describeCommands(s section[*cobra.Command]) string {
	text := s.title + ":"
	for _, c := range s.items {
		text += fmt.Sprintf("\n  %-*s  %s", c.NamePadding(), c.Name(), c.Short)
	}
	return text
}

func usageLine(cmd *cobra.Command) string {
	if cmd.HasSubCommands() {
		return cmd.CommandPath() + " COMMAND"
	}
	return cmd.UseLine()
}

// section is a titled list of commands or flags.
type section[T any] struct {
	title string
	items []T
}

func commandSections(cmd *cobra.Command) []section[*cobra.Command] {
	visible := slices.DeleteFunc(slices.Clone(cmd.Commands()), func(c *cobra.Command) bool { return c.Hidden })
	return arrange(visible, (*cobra.Command).Name, commandGroups[cmd.CommandPath()], "Commands")
}

// flagSections returns the flags of cmd without the global ones.
func flagSections(cmd *cobra.Command) []section[*pflag.Flag] {
	own := slices.DeleteFunc(flagList(cmd.LocalNonPersistentFlags()), func(f *pflag.Flag) bool { return f.Name == "help" })
	return arrange(own, func(f *pflag.Flag) string { return f.Name }, flagGroups[cmd.CommandPath()], "Flags")
}

func globalFlags(cmd *cobra.Command) section[*pflag.Flag] {
	cmd.InitDefaultHelpFlag()
	return section[*pflag.Flag]{"Global options", append(flagList(cmd.Root().PersistentFlags()), cmd.Flags().Lookup("help"))}
}

func flagList(set *pflag.FlagSet) (flags []*pflag.Flag) {
	set.VisitAll(func(f *pflag.Flag) { flags = append(flags, f) })
	return flags
}

// arrange moves items into one section per group. Items that no group names come last, under
// defaultTitle.
func arrange[T any](items []T, nameOf func(T) string, groups []helpGroup, defaultTitle string) (sections []section[T]) {
	for _, g := range groups {
		s := section[T]{title: g.title}
		for name := range strings.FieldsSeq(g.names) {
			if i := slices.IndexFunc(items, func(item T) bool { return nameOf(item) == name }); i >= 0 {
				s.items = append(s.items, items[i])
				items = slices.Delete(items, i, i+1)
			}
		}
		sections = append(sections, s)
	}
	if len(items) > 0 {
		sections = append(sections, section[T]{defaultTitle, items})
	}
	return sections
}
