package comparecmd

import (
	"fmt"
	"io/fs"
	"mime"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// maxDirectoryEntries limits the search for a directory's pages.
const maxDirectoryEntries = 500_000

// A directory serves built files as a static host would, without opening a port.
type directory struct {
	path         string
	pages        []string // relative to prefix
	prefix       string   // the URL path of the directory, with a final slash
	isSinglePage bool     // index.html is also the page for unknown paths
}

func openDirectory(name string) (*directory, error) {
	d := &directory{path: name, prefix: "/"}
	entries := 0
	err := fs.WalkDir(os.DirFS(name), ".", func(file string, entry fs.DirEntry, err error) error {
		entries++
		isForeign := file != "." && (classify.IsHidden("/"+file) || path.Base(file) == "node_modules")
		switch {
		case err != nil:
			return err
		case entries > maxDirectoryEntries:
			return fmt.Errorf("it has more than %d files", maxDirectoryEntries)
		case isForeign && entry.IsDir():
			return fs.SkipDir
		case isForeign, entry.IsDir(), len(d.pages) > discover.MaxKnown:
		case entry.Name() == "index.html":
			d.pages = append(d.pages, strings.TrimSuffix(file, "index.html"))
		case path.Ext(file) == ".html", path.Ext(file) == ".htm":
			d.pages = append(d.pages, file)
		}
		return nil
	})
	if err != nil {
		return nil, cliapp.Usagef("cannot read the directory %q: %v", name, err)
	}
	return d, nil
}

// hasOnePage ignores the error page that static hosts use.
func (d *directory) hasOnePage() bool {
	return !slices.ContainsFunc(d.pages, func(page string) bool { return page != "" && page != "404.html" })
}

// paths returns the URL paths of all HTML files. d may be nil.
func (d *directory) paths() (paths []string) {
	if d == nil {
		return nil
	}
	for _, page := range d.pages {
		paths = append(paths, (&url.URL{Path: d.prefix + page}).EscapedPath())
	}
	return paths
}

// find returns the name of the file that a URL path leads to, or "".
func (d *directory) find(urlPath string) string {
	name, isInside := d.nameOf(urlPath)
	if !isInside {
		return ""
	}
	candidates := []string{name, strings.TrimSuffix(name, "/") + ".html", path.Join(name, "index.html")}
	if strings.HasSuffix(urlPath, "/") {
		slices.Reverse(candidates)
	}
	for _, candidate := range candidates {
		info, err := os.Stat(filepath.Join(d.path, candidate))
		if err == nil && info.Mode().IsRegular() { // opening a named pipe would block
			return candidate
		}
	}
	return ""
}

// nameOf returns a URL path relative to the directory.
func (d *directory) nameOf(urlPath string) (name string, isInside bool) {
	if urlPath+"/" == d.prefix {
		return "", true
	}
	name, isInside = strings.CutPrefix(urlPath, d.prefix)
	return name, isInside && !classify.IsHidden("/"+name)
}

func (d *directory) RoundTrip(req *http.Request) (*http.Response, error) {
	resp := &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}, Body: http.NoBody, Request: req}
	name, isInside := d.nameOf(req.URL.Path)
	found := d.find(req.URL.Path)
	lacksSlash := found == path.Join(name, "index.html") && !strings.HasSuffix(req.URL.Path, "/")
	isRoute := isInside && strings.HasPrefix(req.Header.Get("Accept"), "text/html") && path.Ext(name) == ""
	if found == "" && d.isSinglePage && isRoute {
		found = "index.html"
	}
	file, size := d.open(found)
	if file == nil {
		return resp, nil
	}
	resp.StatusCode, resp.Body, resp.ContentLength = http.StatusOK, file, size
	resp.Header.Set("Content-Type", contentType(found))
	if lacksSlash { // its relative links require it
		resp.StatusCode = http.StatusMovedPermanently
		resp.Header.Set("Location", (&url.URL{Path: req.URL.Path + "/", RawQuery: req.URL.RawQuery}).String())
	}
	return resp, nil
}

// contentType leaves it to an HTML file to declare its character set.
func contentType(name string) string {
	full := mime.TypeByExtension(path.Ext(name))
	if strings.HasPrefix(full, "text/html") {
		return "text/html"
	}
	return full
}

// open returns nil unless a name leads to a regular file inside the directory.
func (d *directory) open(name string) (*os.File, int64) {
	info, err := os.Stat(filepath.Join(d.path, name)) // opening a named pipe would block
	if err != nil || !info.Mode().IsRegular() {
		return nil, 0
	}
	file, err := os.OpenInRoot(d.path, name)
	if err != nil {
		return nil, 0
	}
	return file, info.Size()
}
