package cli

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const referencePath = "../../../../docs/reference/cli.md"

// TestThePageHasEveryCommand fails if docs/reference/cli.md differs from the page that the
// command tree generates. With UPDATE_DOCS=1, it rewrites the file.
func TestThePageHasEveryCommand(t *testing.T) {
	want := referencePage(t)
	if os.Getenv("UPDATE_DOCS") == "1" {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if readText(t, referencePath) != want {
		t.Error("docs/reference/cli.md is stale; run make docs")
	}
	for path := range leaves(t) {
		if !strings.Contains(want, "# dona "+path+"\n") {
			t.Errorf("docs/reference/cli.md has no heading for dona %s", path)
		}
	}
}

// The page's prose and the help's descriptions can name flags that no longer exist.
func TestThePageNamesExactlyTheExistingFlags(t *testing.T) {
	named := map[string]bool{}
	for _, m := range regexp.MustCompile(`[^\w-]--([a-z][a-z0-9-]*)`).FindAllStringSubmatch(readText(t, referencePath), -1) {
		named[m[1]] = true
	}
	// Except for --help, these belong to dona-host, plugins, gunicorn, redis-cli and pytest.
	exists := map[string]bool{"help": true, "dev": true, "describe": true, "threads": true, "rdb": true, "junitxml": true}
	for path, c := range leaves(t) {
		for _, f := range append(flagList(c.LocalFlags()), flagList(c.InheritedFlags())...) {
			exists[f.Name] = true
			if !named[f.Name] {
				t.Errorf("the page lacks --%s of dona %s", f.Name, path)
			}
		}
	}
	for name := range named {
		if !exists[name] {
			t.Errorf("the page names --%s, which no command has", name)
		}
	}
}

// readText returns a file with Unix line endings, however Git checked it out.
func readText(t *testing.T, path string) string {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(raw), "\r\n", "\n")
}

func referencePage(t *testing.T) string {
	root := commandTree()
	w := referenceWriter{results: jsonResults(t), firstUse: map[string]*cobra.Command{}}
	internal := section[*cobra.Command]{title: "Internal commands"}
	for _, c := range root.Commands() {
		if c.Hidden {
			internal.items = append(internal.items, c)
		}
	}
	for _, s := range append(commandSections(root), internal) {
		fmt.Fprintf(&w, "## %s\n\n", s.title)
		for _, top := range s.items {
			for _, c := range inHelpOrder(top) {
				w.command(c)
			}
		}
	}
	var page strings.Builder
	err := template.Must(template.New("page").Parse(readText(t, "testdata/reference/page.tmpl"))).Execute(&page, map[string]string{
		"Example":     codeBlock("sh", root.Example),
		"Index":       commandTables(root),
		"GlobalFlags": flagTable(globalFlags(root)),
		"Commands":    strings.TrimSpace(w.String()),
	})
	if err != nil {
		t.Fatal(err)
	}
	return page.String()
}

// jsonResults returns the description of each command's --json output, by command path.
func jsonResults(t *testing.T) map[string]string {
	results, missing := map[string]string{}, leaves(t)
	for line := range strings.Lines(readText(t, "testdata/reference/json.txt")) {
		path, result, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if missing[path] == nil {
			t.Errorf("testdata/reference/json.txt: dona %s is unknown or repeated", path)
		}
		delete(missing, path)
		results["dona "+path] = result
	}
	servers := []string{"run", "register", "proxy", "demo-service"}
	for path := range missing {
		if !slices.Contains(servers, path) {
			t.Errorf("testdata/reference/json.txt lacks dona %s", path)
		}
	}
	return results
}

// referenceWriter renders commands as Markdown.
type referenceWriter struct {
	strings.Builder
	results  map[string]string
	firstUse map[string]*cobra.Command // by flag table, so that later commands can link to it
}

func (w *referenceWriter) command(c *cobra.Command) {
	heading := "###"
	if c.Parent().HasParent() {
		heading = "####"
	}
	fmt.Fprintf(w, "%s %s\n\n%s.\n\n", heading, c.CommandPath(), markdown(c.Short))
	if c.Example != "" {
		w.WriteString(codeBlock("sh", c.Example))
	}
	if !c.HasSubCommands() {
		fmt.Fprintf(w, "Usage: `%s %s`\n\n", c.Parent().CommandPath(), c.Use)
	}
	for paragraph := range strings.SplitSeq(c.Long, "\n\n") {
		if strings.HasPrefix(paragraph, "  ") {
			w.WriteString(codeBlock("text", paragraph))
		} else if paragraph != "" {
			w.WriteString(markdown(paragraph) + "\n\n")
		}
	}
	w.WriteString(commandTables(c))
	for _, s := range flagSections(c) {
		w.flags(c, s)
	}
	if result := w.results[c.CommandPath()]; result != "" {
		fmt.Fprintf(w, "JSON output: %s.\n\n", result)
	}
}

// flags writes a table of flags, or a link if an earlier command has the same table. A single
// flag is repeated, because a link would be no shorter.
func (w *referenceWriter) flags(c *cobra.Command, s section[*pflag.Flag]) {
	table := flagTable(s)
	if first := w.firstUse[table]; first != nil && len(s.items) > 1 {
		fmt.Fprintf(w, "**%s:** the same flags as for %s.\n\n", s.title, commandLink(first))
		return
	}
	w.firstUse[table] = c
	w.WriteString(table)
}

func commandLink(c *cobra.Command) string {
	return fmt.Sprintf("[`%s`](#%s)", c.CommandPath(), strings.ReplaceAll(c.CommandPath(), " ", "-"))
}

func commandTables(parent *cobra.Command) (tables string) {
	for _, s := range commandSections(parent) {
		tables += markdownTable(s, func(c *cobra.Command) (string, string) { return commandLink(c), markdown(c.Short) })
	}
	return tables
}

func flagTable(s section[*pflag.Flag]) string {
	return markdownTable(s, func(f *pflag.Flag) (string, string) {
		value, usage := pflag.UnquoteUsage(f)
		name, description := "`"+strings.TrimSpace("--"+f.Name+" "+value)+"`", markdown(usage)
		if f.Shorthand != "" {
			name = "`-" + f.Shorthand + "`, " + name
		}
		if !slices.Contains([]string{"", "0", "false", "[]"}, f.DefValue) {
			description += " (default `" + f.DefValue + "`)"
		}
		return name, description
	})
}

func markdownTable[T any](s section[T], row func(T) (name, description string)) string {
	var b strings.Builder
	escape := strings.NewReplacer("|", `\|`).Replace
	fmt.Fprintf(&b, "| %s | Description |\n|---|---|\n", s.title)
	for _, item := range s.items {
		name, description := row(item)
		fmt.Fprintf(&b, "| %s | %s |\n", escape(name), escape(description))
	}
	return b.String() + "\n"
}

// codeBlock fences text that help indents by two spaces.
func codeBlock(language, text string) string {
	return "```" + language + strings.ReplaceAll("\n"+text, "\n  ", "\n") + "\n```\n\n"
}

// literalText matches quoted text, a flag, or a word with a character that marks it as syntax.
// Those include the characters that Markdown would interpret.
var literalText = regexp.MustCompile(`"[^"]+"|\B'[^']+'\B|[^\s(]*\[[^\]]*\][^\s)]*|[^\s(]*(?:--\w|://|[$*<>@=_{~#\\])[^\s)]*`)

// markdown converts help text to Markdown by putting its literals in code spans.
func markdown(text string) string {
	return literalText.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '"' || match[0] == '\'' {
			return "`" + strings.ReplaceAll(match[1:len(match)-1], "\n", " ") + "`"
		}
		word := strings.TrimRight(match, ".,;:")
		return "`" + word + "`" + match[len(word):]
	})
}

func TestMarkdownKeepsLiterals(t *testing.T) {
	for text, want := range map[string]string{
		"in DIR/<chain>/<first>.ndjson[.gz]. Each": "in `DIR/<chain>/<first>.ndjson[.gz]`. Each",
		"instead of ***; see --all (default $ALL)": "instead of `***`; see `--all` (default `$ALL`)",
		`the host's or caller's '*', "dona run".`:  "the host's or caller's `*`, `dona run`.",
		"NAME=[METHOD ]/PREFIX, num_lt (<)":        "`NAME=[METHOD ]/PREFIX`, `num_lt` (`<`)",
	} {
		if got := markdown(text); got != want {
			t.Errorf("markdown(%q) = %q, want %q", text, got, want)
		}
	}
}
