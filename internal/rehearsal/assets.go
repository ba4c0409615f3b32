package rehearsal

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/html"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A page's first maxAssets scripts and style sheets are loaded, for at most assetTime.
const (
	maxAssets = 20
	assetTime = 10 * time.Second
)

type assetKind int

const (
	script assetKind = iota
	module
	mappedModule // on a page with an import map, which can change what its imports mean
	styleSheet
)

type asset struct {
	url  *url.URL
	kind assetKind
}

// key includes the kind, because a browser requires another media type for each.
func (a asset) key() string { return fmt.Sprint(a.kind, " ", a.url) }

// A brokenAsset is one that a browser could not use.
type brokenAsset struct{ path, problem string }

// An assetResult is what loading an asset has shown.
type assetResult struct {
	problem string // why a browser could not use it, or ""
	imports []asset
}

// findAssets lists the scripts and style sheets that a browser would load for a page.
func findAssets(page *url.URL, body []byte) (assets []asset) {
	base := page
	inert := 0 // the depth of template elements
	hasImportMap := bytes.Contains(body, []byte("importmap"))
	tokens := html.NewTokenizer(bytes.NewReader(body))
	for tokens.Next() != html.ErrorToken {
		token := tokens.Token()
		switch {
		case token.Data == "template" && token.Type == html.StartTagToken:
			inert++
		case token.Data == "template" && token.Type == html.EndTagToken:
			inert = max(inert-1, 0)
		}
		reference, kind := referenceOf(token)
		if reference == "" || inert > 0 {
			continue
		}
		if kind == module && hasImportMap {
			kind = mappedModule
		}
		target, err := base.Parse(reference)
		switch {
		case err != nil:
		case token.Data == "base":
			base = target
		default:
			target.User, target.Fragment = nil, ""
			assets = append(assets, asset{target, kind})
		}
	}
	return assets
}

// referenceOf returns the URL in a script, style sheet or base element, or "".
func referenceOf(token html.Token) (string, assetKind) {
	attributes := map[string]string{}
	for _, a := range token.Attr {
		attributes[a.Key] = strings.TrimSpace(a.Val)
	}
	_, legacy := attributes["nomodule"]
	scriptType := strings.ToLower(attributes["type"])
	relations := strings.Fields(strings.ToLower(attributes["rel"]))
	switch token.Data {
	case "base":
		return attributes["href"], script
	case "script":
		if scriptType == "module" {
			return attributes["src"], module
		}
		if !legacy && (scriptType == "" || isJavaScript(scriptType)) {
			return attributes["src"], script
		}
	case "link":
		if slices.Contains(relations, "stylesheet") {
			return attributes["href"], styleSheet
		}
		if slices.Contains(relations, "modulepreload") {
			return attributes["href"], module
		}
	}
	return "", script
}

func isJavaScript(mediaType string) bool {
	return strings.HasSuffix(mediaType, "javascript") || strings.HasSuffix(mediaType, "ecmascript")
}

// loadAssets requests a page's own assets from the variant that served it, and then their imports.
func (v *variant) loadAssets(ctx context.Context, page *url.URL, assets []asset) (working int, broken []brokenAsset) {
	began := time.Now()
	seen := map[string]bool{}
	for queue := slices.Clone(assets); len(queue) > 0; queue = queue[1:] {
		if working+len(broken) == maxAssets || time.Since(began) > assetTime {
			break
		}
		a := queue[0]
		if seen[a.key()] {
			continue
		}
		seen[a.key()] = true
		result, tested := v.testAsset(ctx, page, a)
		queue = append(queue, result.imports...)
		switch problem := result.problem; {
		case !tested:
		case problem == "":
			working++
		case sameHost(page, a.url):
			broken = append(broken, brokenAsset{a.url.EscapedPath(), problem})
		default:
			broken = append(broken, brokenAsset{a.url.Scheme + "://" + a.url.Host + a.url.EscapedPath(), problem})
		}
	}
	return working, broken
}

// testAsset loads an asset once in each round.
func (v *variant) testAsset(ctx context.Context, page *url.URL, a asset) (result assetResult, tested bool) {
	isStatic := classify.StaticExtension(a.url.Path) != "" // its name may contain a hash, or any word
	allowed := isStatic && !safepath.Excluded(a.url.Path, v.exclude) || safepath.Safe(a.url.Path, v.exclude)
	switch {
	case isLocal(a.url) && !isLocal(page):
		return assetResult{problem: "is on the visitor's own machine"}, true
	case !allowed, leavesSite(page, a.url):
		return result, false
	case a.url.Scheme != page.Scheme:
		return assetResult{problem: "browsers block on an HTTPS page, because its URL has http://"}, true
	}
	key := a.key()
	if earlier, known := v.assets[key]; known {
		return earlier, true
	}
	limit := int64(1)
	if a.kind == module {
		limit = moduleHead
	}
	r := v.get(ctx, a.url, &donav1.Page{MediaType: "*/*"}, limit)
	rateLimited := r.status == http.StatusTooManyRequests || r.status == http.StatusServiceUnavailable
	if r.redirect != nil || rateLimited { // a redirect may lead to a CDN
		return result, false
	}
	result.problem = assetProblem(a.kind, &r)
	if result.problem == "" && a.kind == module {
		result.imports, result.problem = findImports(r.url, r.body)
	}
	v.assets[key] = result
	return result, true
}

func assetProblem(kind assetKind, r *response) string {
	if !r.succeeded() {
		_, what := failureOf(r)
		return what
	}
	wrongStyle := kind == styleSheet && r.mediaType != "text/css" && r.mediaType != ""
	wrongModule := (kind == module || kind == mappedModule) && !isJavaScript(r.mediaType)
	switch {
	case r.mediaType == mediaHTML:
		return "returns HTML"
	case wrongStyle, wrongModule:
		return fmt.Sprintf("has the media type %.64q", r.mediaType)
	}
	return ""
}

func isLocal(u *url.URL) bool {
	ip := net.ParseIP(u.Hostname())
	return strings.EqualFold(u.Hostname(), "localhost") || ip.IsLoopback() || ip.IsUnspecified()
}
