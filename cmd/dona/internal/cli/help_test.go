package cli

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
)

// maxUngrouped is the longest list of flags or subcommands that help may show without groups.
const maxUngrouped = 12

func commandTree() *cobra.Command {
	a, _, _ := testApp(nil)
	root := rootCommand(a, false)
	root.InitDefaultHelpCmd()
	return root
}

// inHelpOrder returns cmd and its visible descendants.
func inHelpOrder(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, s := range commandSections(cmd) {
		for _, c := range s.items {
			all = append(all, inHelpOrder(c)...)
		}
	}
	return all
}

func TestLongListsAreGrouped(t *testing.T) {
	exists := map[string]bool{}
	for _, c := range inHelpOrder(commandTree()) {
		path := c.CommandPath()
		exists[path] = true
		checkGroups(t, path, commandGroups[path], commandSections(c))
		checkGroups(t, path, flagGroups[path], flagSections(c))
	}
	for _, table := range []map[string][]helpGroup{commandGroups, flagGroups} {
		for path := range table {
			if !exists[path] {
				t.Errorf("help_groups.go lists the unknown command %s", path)
			}
		}
	}
}

func checkGroups[T any](t *testing.T, path string, groups []helpGroup, sections []section[T]) {
	t.Helper()
	var common []string
	if len(groups) > 0 && groups[0].title == commonFlags {
		common = strings.Fields(groups[0].names)
	}
	for i, s := range sections {
		var want []string
		if i < len(groups) {
			want = slices.DeleteFunc(strings.Fields(groups[i].names), func(name string) bool { return i > 0 && slices.Contains(common, name) })
		}
		switch {
		case len(s.items) > maxUngrouped, len(groups) > 0 && i == len(groups):
			t.Errorf("%s --help has %d entries under %q; group them in help_groups.go", path, len(s.items), s.title)
		case i < len(groups) && len(s.items) != len(want):
			t.Errorf("%s: the group %q has an unknown or repeated name", path, s.title)
		}
	}
}

func helpOf(t *testing.T, path string) string {
	t.Helper()
	a, out, errOut := testApp(nil)
	if code := run(t.Context(), a, append(strings.Fields(path)[1:], "--help")); code != cliapp.ExitOK {
		t.Fatalf("%s --help: exit code %d: %s", path, code, errOut)
	}
	return out.String()
}

func TestHelpBeginsWithAnExampleAndListsEveryFlag(t *testing.T) {
	root := commandTree()
	for _, c := range inHelpOrder(root) {
		path := c.CommandPath()
		help := helpOf(t, path)
		if c == root || c.Parent() == root || c.Example != "" {
			if !strings.Contains(c.Example, path) || !strings.HasPrefix(help, c.Short+".\n\nExamples:\n"+c.Example) {
				t.Errorf("%s --help does not begin with its summary and an example of the command", path)
			}
		}
		if strings.HasPrefix(c.Long, c.Short) {
			t.Errorf("%s --help repeats its summary", path)
		}
		if c == root {
			continue // it refers to the commands' help for the global options
		}
		for _, f := range append(flagList(c.LocalFlags()), flagList(c.InheritedFlags())...) {
			if !regexp.MustCompile(`(?m)^  (-\w,|   ) --` + f.Name + ` `).MatchString(help) {
				t.Errorf("%s --help does not list --%s", path, f.Name)
			}
		}
	}
}

func TestHelpFitsOneScreenAndNamesEveryCommand(t *testing.T) {
	help := helpOf(t, "dona")
	if lines := strings.Count(help, "\n"); lines > 50 {
		t.Errorf("dona --help has %d lines", lines)
	}
	for line := range strings.Lines(help) {
		if len(line) > helpWidth {
			t.Errorf("this line wraps: %s", line)
		}
	}
	for _, c := range commandTree().Commands() {
		listed := regexp.MustCompile(`(  |, )` + c.Name() + `(  |,|\n)`)
		if !c.Hidden && !listed.MatchString(help) {
			t.Errorf("dona --help does not name %s", c.Name())
		}
	}
}

func TestLongHelpBeginsWithTheCommonFlags(t *testing.T) {
	for path, first := range map[string]string{"dona run": "variant", "dona proxy": "listen", "dona rollout start": "canary"} {
		before, _, found := strings.Cut(helpOf(t, path), "\nCommon flags:\n      --"+first+" ")
		if !found || strings.Contains(before, ":\n      --") {
			t.Errorf("%s --help does not begin its flags with the common ones", path)
		}
	}
}

func TestHelpShowsHowToRelease(t *testing.T) {
	order := regexp.MustCompile(`(?s)dona-host .*\n  run .*\n  rollout .*\nMore commands:\n.*\nExit codes: `)
	if help := helpOf(t, "dona"); !order.MatchString(help) {
		t.Errorf("dona --help does not match %s:\n%s", order, help)
	}
	for _, path := range []string{"dona artifact", "dona release", "dona deploy"} {
		if !strings.Contains(helpOf(t, path), `The usual way to release is "dona run"`) {
			t.Errorf("%s --help does not recommend dona run", path)
		}
	}
}

func TestExamplesParse(t *testing.T) {
	for _, c := range inHelpOrder(commandTree()) {
		if err := parseExample(c.Example); err != nil {
			t.Errorf("example of %s: %v", c.CommandPath(), err)
		}
	}
	for _, invalid := range []string{
		"dona rollout begin web",
		"dona rollout watch",
		"dona status 'Not a name'",
		"dona rollout watch web \\\n --max-wait soon",
		"dona services && dona status --bogus",
		"X=$(dona status --bogus)",
	} {
		if parseExample(invalid) == nil {
			t.Errorf("the invalid example %q was accepted", invalid)
		}
	}
}

// shellToken matches a comment, an operator or a word.
var shellToken = regexp.MustCompile(`#.*|[\n&|;<>()]|(?:'[^']*'|"[^"]*"|[^\s&|;<>()'"])+`)

// parseExample checks the subcommand, flags and arguments of each dona command in a script.
func parseExample(script string) error {
	var words []string
	for _, token := range shellToken.FindAllString(strings.ReplaceAll(script, "\\\n", " ")+"\n", -1) {
		switch {
		case token[0] == '\'' || token[0] == '"':
			words = append(words, token[1:len(token)-1])
		case !strings.ContainsAny(token[:1], "#\n&|;<>()"):
			words = append(words, token)
		default:
			if i := slices.Index(words, "dona"); i >= 0 {
				if err := parseCommandLine(words[i+1:]); err != nil {
					return fmt.Errorf("%q: %w", words, err)
				}
			}
			words = nil
		}
	}
	return nil
}

func parseCommandLine(args []string) error {
	cmd, rest, err := commandTree().Find(args)
	if err != nil {
		return err
	}
	if cmd.HasSubCommands() {
		return fmt.Errorf("no such subcommand of %s", cmd.CommandPath())
	}
	if err := cmd.ParseFlags(rest); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}
