package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const allowedSearches = "internal/testing/repocheck/testdata/sentence-searches.txt"

// TestNoDecisionSearchesASentence finds the code that searches a reason, a detail, a warning or an
// alarm. Those can include a user's text, so only a typed cause may decide anything.
func TestNoDecisionSearchesASentence(t *testing.T) {
	root := os.DirFS(".")
	found := map[string]bool{}
	for suffix, searches := range map[string]func(*testing.T, []byte) []string{".go": goSearches, ".ts": scriptSearches, ".tsx": scriptSearches} {
		for _, name := range sourceFiles(t, root, suffix) {
			if exemptFile.MatchString(name) {
				continue
			}
			source, err := fs.ReadFile(root, name)
			if err != nil {
				t.Fatal(err)
			}
			for _, search := range searches(t, source) {
				found[name+": "+search] = true
			}
		}
	}
	list, err := fs.ReadFile(root, allowedSearches)
	if err != nil {
		t.Fatal(err)
	}
	allowed := regexp.MustCompile(`(?m)^[^#\n].*$`).FindAllString(string(list), -1)
	for _, search := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(allowed, search) {
			t.Errorf("use a typed cause or an Alert (see docs/contributing/architecture.md#add-a-cause), "+
				"or add this line to %s if it only shortens text for display:\n%s", allowedSearches, search)
		}
	}
	for _, search := range allowed {
		if !found[search] {
			t.Errorf("remove this line from %s:\n%s", allowedSearches, search)
		}
	}
}

func TestSearchesAreRecognized(t *testing.T) {
	for body, want := range map[string]int{
		`return strings.HasPrefix(c.Detail, "stale: ")`:                                 1,
		`return strings.Contains(v.GetReason()+r.GetReason(), word)`:                    1,
		`return c.GetDetail() == "not measured yet"`:                                    1,
		`switch r.Alarm { case "stuck": }`:                                              1,
		`for _, text := range r.GetWarnings() { x := clip(text); p.MatchString(x) }`:    1,
		`slices.IndexFunc(r.Warnings, func(s string) bool { return p.MatchString(s) })`: 1,
		`strings.Cut(r.TypedAlarms[0].Text, "; ")`:                                      1,
		`return r.Alarm != "" && strings.HasPrefix(r.Id, "r")`:                          0,
		`return strings.Join(r.Warnings, "; ")`:                                         0,
	} {
		if got := goSearches(t, []byte("package p\nfunc f() {"+body+"}")); len(got) != want {
			t.Errorf("%s: found %q, want %d", body, got, want)
		}
	}
	for source, want := range map[string]int{
		`check.detail?.startsWith("not measured")`:       1,
		`state === "X" && pattern.test(status.reason)`:   1,
		`(status.reason ?? "").includes("MISSING")`:      1,
		`check.bound === "no absolute limit"`:            1,
		`warnings.some((text) => text.startsWith("a"))`:  1,
		`warnings.includes(text) || status.alarm === ""`: 0,
	} {
		if got := scriptSearches(t, []byte(source)); len(got) != want {
			t.Errorf("%s: found %q, want %d", source, got, want)
		}
	}
}

var (
	exemptFile = regexp.MustCompile(`(_test\.go|\.pb\.go|\.gen\.ts)$|^host/store/oldrecords/`)

	sentenceField    = regexp.MustCompile(`^(Get)?(Typed)?(Reason|Details?|Alarms?|Warnings?|Headline|Blocker|Bound)$`)
	sentenceVariable = regexp.MustCompile(`^(reason|detail|alarm|alert|warning|headline)s?$`)
	searchFunction   = regexp.MustCompile(`^(Has(Prefix|Suffix)|Contains|Cut(Prefix|Suffix)?|(Last)?Index|Split\w*|EqualFold)$`)
	searchMethod     = regexp.MustCompile(`^(MatchString|Find\w*String\w*)$`)
)

// goSearches returns the source of each search in a sentence.
func goSearches(t *testing.T, source []byte) (searches []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, declaration := range file.Decls {
		variables := sentences{}
		ast.Inspect(declaration, func(node ast.Node) bool {
			variables.follow(node)
			if search := variables.searchIn(node); search != nil {
				text := source[search.Pos()-file.FileStart : search.End()-file.FileStart]
				searches = append(searches, strings.Join(strings.Fields(string(text)), " "))
			}
			return true
		})
	}
	return searches
}

// sentences has the variables of a function whose values come from a sentence.
type sentences map[string]bool

func (s sentences) in(expression ast.Expr) bool {
	switch e := expression.(type) {
	case *ast.Ident:
		return s[e.Name] || sentenceVariable.MatchString(e.Name)
	case *ast.SelectorExpr:
		isText := e.Sel.Name == "Text" || e.Sel.Name == "GetText"
		return sentenceField.MatchString(e.Sel.Name) || isText && s.in(e.X)
	case *ast.CallExpr:
		return s.in(e.Fun) || slices.ContainsFunc(e.Args, s.in)
	case *ast.BinaryExpr:
		return s.in(e.X) || s.in(e.Y)
	case *ast.IndexExpr:
		return s.in(e.X)
	case *ast.SliceExpr:
		return s.in(e.X)
	case *ast.ParenExpr:
		return s.in(e.X)
	}
	return false
}

// follow records the variables that a node gives a sentence.
func (s sentences) follow(node ast.Node) {
	mark := func(target, value ast.Expr) {
		if name, isVariable := target.(*ast.Ident); isVariable && s.in(value) {
			s[name.Name] = true
		}
	}
	switch n := node.(type) {
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			mark(n.Lhs[i], value)
		}
	case *ast.RangeStmt:
		mark(n.Value, n.X)
	case *ast.CallExpr: // such as slices.IndexFunc
		for _, argument := range n.Args {
			if f, isFunction := argument.(*ast.FuncLit); isFunction && f.Type.Params.NumFields() == 1 && len(f.Type.Params.List[0].Names) == 1 {
				mark(f.Type.Params.List[0].Names[0], n.Args[0])
			}
		}
	}
}

// searchIn returns the part of a node that searches a sentence or compares it with words, or nil.
func (s sentences) searchIn(node ast.Node) ast.Node {
	switch n := node.(type) {
	case *ast.CallExpr:
		function, isSelector := n.Fun.(*ast.SelectorExpr)
		if !isSelector || len(n.Args) == 0 || !s.in(n.Args[0]) {
			return nil
		}
		receiver, _ := function.X.(*ast.Ident)
		searchesString := receiver.String() == "strings" && searchFunction.MatchString(function.Sel.Name)
		if searchesString || searchMethod.MatchString(function.Sel.Name) {
			return n
		}
	case *ast.BinaryExpr:
		compares := n.Op == token.EQL || n.Op == token.NEQ
		if compares && s.in(n.X) && isWords(n.Y) {
			return n
		}
	case *ast.SwitchStmt:
		hasWords := func(clause ast.Stmt) bool { return slices.ContainsFunc(clause.(*ast.CaseClause).List, isWords) }
		if s.in(n.Tag) && slices.ContainsFunc(n.Body.List, hasWords) {
			return n.Tag
		}
	}
	return nil
}

func isWords(e ast.Expr) bool {
	literal, isLiteral := e.(*ast.BasicLit)
	return isLiteral && literal.Kind == token.STRING && len(literal.Value) > len(`""`)
}

const (
	scriptSentence = `\b(?:reason|detail|alarm|warning|headline|bound|(?:alert|alarm|warning)\??\.text)\b`
	scriptSearch   = `\??\.(?:startsWith|endsWith|includes|indexOf|lastIndexOf|match|matchAll|search|split)\(`
)

var scriptSearchForms = regexp.MustCompile(strings.Join([]string{
	scriptSentence + `(?: \?\? ""\))?` + scriptSearch + `[^)\n]*\)`,
	scriptSentence + ` [!=]== "[^"]+"`,
	`\.(?:test|exec)\([^)\n]*` + scriptSentence + `[^)\n]*\)`,
	`\b(?:details|alarms|warnings)\??\.\w+\(\(\w+\) => !?\w+` + scriptSearch + `[^)\n]*\)`,
}, "|"))

// scriptSearches is goSearches for TypeScript. It does not follow variables.
func scriptSearches(_ *testing.T, source []byte) []string {
	return scriptSearchForms.FindAllString(string(source), -1)
}
