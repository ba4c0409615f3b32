package rehearsal

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A style is an ordinary way to save a page, which a browser shows alike.
type style func(markup string) http.HandlerFunc

func encoded(e encoding.Encoding, mediaType, declaration string) style {
	return func(markup string) http.HandlerFunc {
		body, _ := e.NewEncoder().String(strings.Replace(markup, "<head>", "<head>"+declaration, 1)) // the pages are Western European
		return respond(mediaType, body)
	}
}

func rewritten(pairs ...string) style {
	return func(markup string) http.HandlerFunc {
		return respond("text/html", strings.NewReplacer(pairs...).Replace(markup))
	}
}

var styles = map[string]style{
	"plain":        rewritten(),
	"windows-1252": encoded(charmap.Windows1252, "text/html", "<meta charset=windows-1252>"),
	"ISO-8859-15":  encoded(charmap.ISO8859_15, "text/html; charset=ISO-8859-15", ""),
	"UTF-16":       encoded(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), "text/html", ""),
	"BOM and CRLF": rewritten("<!doctype html>", "\ufeff<!DOCTYPE html>\r\n", "</p>", "</p>\r\n"),
	"entities":     rewritten("é", "&eacute;", "ü", "&#252;"),
	"upper case":   rewritten("<a href", "<A HREF", "</a>", "</A>", "<img src", "<IMG SRC", "</body></html>", "</BODY></HTML>"),
	"no quotes":    rewritten(`"`, "", "</p><p>", "<p>"),
	"absolute":     rewritten(`="/`, `="https://EXAMPLE.com:443/`),
	"base":         rewritten("<head>", `<head><base href="/">`, `="/`, `="./`),
	"SVG icon":     rewritten("<nav>", `<nav><svg><title/><style/><path d="M0 0h9"/></svg>`),
	"deeply open":  rewritten("<nav>", strings.Repeat("<font size=3><div>", 300)+"<nav>"),
}

func inLayout(head, content string) string {
	return `<!doctype html><html><head><title>Café</title><link rel="stylesheet" href="/css/site.css">` + head +
		`</head><body><nav><a href="/about">Menü</a></nav><main>` + content + `</main><footer>Café Müller</footer></body></html>`
}

const (
	ownHead    = `<link rel="stylesheet" href="/css/own.css"><script src="/js/own.js"></script>`
	ownFiles   = `<img src="/img/1.png"><img src="/img/2.png"><img src="/img/3.png"><img src="/img/4.png"><a href="/files/menu.pdf">Menu</a>`
	targetPath = "/shop/rye"
)

func paragraphs(topic string, n int) (markup string) {
	for i := range n {
		markup += fmt.Sprintf("<p>Paragraph %d about %s, as served in the café on Mondays.</p>", i, topic)
	}
	return markup
}

var targetPage = inLayout(ownHead, paragraphs("rye", 20)+ownFiles)

// chain returns a site whose target page is some clicks from the first. At 0, it is listed instead.
func chain(depth int, saved style, linked bool) site {
	s := shop(site{
		"/css/site.css": respond("text/css", "a{}"), "/css/own.css": respond("text/css", "p{}"), "/js/own.js": moduleWith("1"),
		"/files/menu.pdf": respond("application/pdf", "%PDF"), targetPath: saved(targetPage),
	})
	for i := range 4 {
		s[fmt.Sprintf("/img/%d.png", i+1)] = respond("image/png", "PNG")
	}
	path := "/"
	for level := 1; level <= max(depth, 1); level++ {
		next := fmt.Sprintf("/shop/level-%c", 'a'+level)
		links := linksTo(next)
		if level >= depth {
			links = map[bool]string{true: linksTo(targetPath)}[linked && depth > 0]
		}
		s[path], path = saved(inLayout("", paragraphs(path, 10)+links)), next
	}
	return s
}

// A change edits the canary. Its symptom is empty if it is healthy.
type change struct {
	symptom string
	apply   func(saved style) site
}

func serves(handler http.HandlerFunc) func(style) site {
	return func(style) site { return site{targetPath: handler} }
}

func becomes(markup string, others site) func(style) site {
	return func(saved style) site {
		s := site{targetPath: saved(markup)}
		maps.Copy(s, others)
		return s
	}
}

var changes = map[string]change{
	"gone":         {"not-found", serves(nil)},
	"server error": {"failure", serves(status(500))},
	"denied":       {"denied", serves(status(403))},
	"loop":         {"redirect-loop", serves(redirect(targetPath))},
	"login":        {"redirect", serves(redirect("/login"))},
	"login form": {"redirect", func(style) site {
		return site{targetPath: redirect("/welcome"), "/welcome": document("<form><input type=password></form>")}
	}},
	"maintenance": {"redirect", func(style) site {
		return site{targetPath: redirect("/maintenance"), "/maintenance": http.RedirectHandler("/maintenance/", http.StatusMovedPermanently).ServeHTTP, "/maintenance/": document(filler)}
	}},
	"localhost":           {"redirect", serves(redirect("http://localhost:3000/"))},
	"refresh to nothing":  {"not-found", becomes(inLayout(`<meta http-equiv="refresh" content="0;/nothing">`, ""), nil)},
	"blank":               {"empty", becomes(`<!doctype html><html><head>`+ownHead+`</head><body></body></html>`, nil)},
	"cut":                 {"empty", becomes(targetPage[:len(targetPage)*3/4], nil)},
	"error message":       {"exception", becomes(inLayout(ownHead, paragraphs("rye", 10)+`<div class="error">No column x</div>`), nil)},
	"warning":             {"exception", serves(respond("text/html", "Deprecated: x"+targetPage))},
	"lost style sheet":    {"asset", becomes(targetPage, site{"/css/own.css": nil})},
	"lost script":         {"asset", becomes(targetPage, site{"/js/own.js": nil})},
	"lost renamed script": {"asset", becomes(strings.Replace(targetPage, "own.js", "own-2.js", 1), nil)},
	"lost fourth image":   {"asset", becomes(targetPage, site{"/img/4.png": nil})},
	"lost download":       {"asset", becomes(targetPage, site{"/files/menu.pdf": nil})},

	"only saved again":   {"", becomes(targetPage, nil)},
	"rewritten":          {"", becomes(inLayout(ownHead, paragraphs("spelt", 12)+ownFiles), nil)},
	"new dead image":     {"", becomes(inLayout(ownHead, paragraphs("rye", 20)+ownFiles+`<img src="/img/5.png">`), nil)},
	"new dead link":      {"", becomes(inLayout(ownHead, paragraphs("rye", 20)+ownFiles+linksTo("/typo", "/about#typo")), nil)},
	"files not in use":   {"", becomes(inLayout("", paragraphs("rye", 20)), site{"/css/own.css": nil, "/js/own.js": nil, "/img/4.png": nil, "/files/menu.pdf": nil})},
	"message and text":   {"", becomes(inLayout(ownHead, `<p class="error">Closed today</p>`+paragraphs("rye", 20)+ownFiles), nil)},
	"moved":              {"", func(saved style) site { return site{targetPath: redirect("/bread"), "/bread": saved(targetPage)} }},
	"moved by a refresh": {"", becomes(`<!doctype html><head><meta http-equiv="refresh" content="0;url=/bread">`, site{"/bread": document(paragraphs("bread", 9))})},
	"split":              {"", becomes(inLayout("", linksTo("/part")), site{"/part": document(paragraphs("rye", 20))})},
}

func trialAt(depth int, isRollout bool, stable, canary site) *trial {
	tr := &trial{stable: stable, canary: canary, input: &pluginv1.Rehearsal{Explore: "links", ExplorePages: 500}}
	if !isRollout {
		tr.options = Options{BothVersions: true, Unpaced: true}
	}
	if depth == 0 {
		tr.input.Pages = []*donav1.Page{{Url: "https://example.com" + targetPath, Listed: true}}
	}
	return tr
}

func TestVerdictIsTheSameAtAnyDepth(t *testing.T) {
	random := rand.New(rand.NewPCG(97, 1))
	names := slices.Sorted(maps.Keys(styles))
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		c := changes[name]
		for _, depth := range []int{0, 1, 2, 3, 4 + random.IntN(5)} {
			before, after, isRollout := names[random.IntN(len(names))], names[random.IntN(len(names))], random.IntN(2) == 0
			// Beyond 512 levels, the open elements are unknown.
			if name == "cut" && after == "deeply open" {
				after = "plain"
			}
			t.Run(fmt.Sprintf("%s/depth %d, %s to %s, rollout %t", name, depth, before, after, isRollout), func(t *testing.T) {
				canary := chain(depth, styles[after], true)
				maps.Copy(canary, c.apply(styles[after]))
				reply := trialAt(depth, isRollout, chain(depth, styles[before], true), canary).run(t)
				if c.symptom == "" {
					expect(t, reply, pass, "^no difference")
				} else {
					expect(t, reply, breach, "^GET "+targetPath+" on v2", c.symptom+":GET "+targetPath)
				}
			})
		}
	}
}

func TestPageRemovedWithItsLinksIsTheOnlyException(t *testing.T) {
	for depth := range 5 {
		canary := chain(depth, styles["plain"], false)
		canary[targetPath] = nil
		tr := trialAt(depth, false, chain(depth, styles["plain"], true), canary)
		reply := tr.run(t)
		if depth <= len(linkBudgets) {
			expect(t, reply, breach, "returns 404", "not-found:GET "+targetPath)
			continue
		}
		expect(t, reply, pass, "^no difference")
		if got := fmt.Sprint(tr.result.Removed); got != "[{"+targetPath+" returns 404}]" {
			t.Errorf("at depth %d, the removed pages are %s", depth, got)
		}
	}
}

func TestUndeclaredUTF8IsComparedAndItsLinksAreFollowed(t *testing.T) {
	saved := func(head string) site {
		page := func(content string) http.HandlerFunc {
			return respond("text/html", "<!doctype html><html><head>"+head+"</head><body>"+content+"</body></html>")
		}
		return shop(site{"/": page(paragraphs("rye", 5) + `<a href="/menü">Menü</a>`), "/menü": page(paragraphs("spelt", 5))})
	}
	late := "<!--" + strings.Repeat(" ", 2000) + "-->"
	for _, stableHead := range []string{"", "<meta charset=utf-8>", late} {
		tr := trialAt(1, false, saved(stableHead), saved(late))
		expect(t, tr.run(t), pass, "^no difference on 4 pages")
		if len(tr.result.Changed) > 0 {
			t.Errorf("got %+v", tr.result.Changed)
		}
		canary := saved(late)
		canary["/menü"] = status(500)
		expect(t, trialAt(1, false, saved(stableHead), canary).run(t), breach, "500", "failure:GET /men%C3%BC")
	}
}

func TestSavingASiteAgainChangesNothing(t *testing.T) {
	for name, saved := range styles {
		tr := trialAt(3, false, chain(3, styles["plain"], true), chain(3, saved, true))
		expect(t, tr.run(t), pass, regexp.QuoteMeta("no difference on 6 pages in ")+`\d+ requests; compared 6 of 6`)
		if len(tr.result.Changed)+len(tr.result.ChangedFiles) > 0 {
			t.Errorf("%s: got %+v", name, tr.result.Site)
		}
	}
}
