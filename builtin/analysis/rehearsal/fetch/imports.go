package fetch

import (
	"fmt"
	"net/url"
	"regexp"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
)

// moduleHead is how much of a module is searched for imports, in bytes.
const moduleHead = 16 << 10

var (
	// nextImport matches an import statement after any comments. Its groups are the module's name,
	// and the keyword that starts its attributes.
	nextImport = regexp.MustCompile(`^(?:[\s;]|//.*\n|/\*(?:[^*]|\*+[^*/])*\*+/)*` +
		`import\s*(?:[\w$*{},\s]+from\s*)?["']([^"'\s\\]+)["']\s*(with\b|assert\b)?`)
	// resolvable matches the names that a browser accepts without an import map.
	resolvable = regexp.MustCompile(`^(\.{0,2}/|[a-zA-Z][\w+.-]*:)`)
)

// findImports lists the modules that a module imports before its first other statement. A browser
// runs none of it unless all of them load. Later text is ignored, because it may be in a string.
func findImports(base *url.URL, source []byte) (imports []Asset, problem string) {
	for len(imports) < maxReferences {
		match := nextImport.FindSubmatch(source)
		if match == nil || len(match[2]) > 0 { // attributes allow other media types
			return imports, ""
		}
		name := string(match[1])
		if !resolvable.MatchString(name) {
			return nil, fmt.Sprintf("imports %.64q, a package that was not bundled", name)
		}
		imports = append(imports, newAsset(markup.Resolve(base, name), markup.Module))
		source = source[len(match[0]):]
	}
	return imports, ""
}
