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

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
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

func (d *directory) RoundTrip(req *http.Request) (*http.Response, error) {
	resp := &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}, Body: http.NoBody, Request: req}
	name, isInside := strings.CutPrefix(req.URL.Path, d.prefix)
	if req.URL.Path+"/" == d.prefix {
		name, isInside = "", true
	}
	if !isInside || classify.IsHidden("/"+name) {
		return resp, nil
	}
	index := path.Join(name, "index.html")
	candidates := []string{name, strings.TrimSuffix(name, "/") + ".html", index}
	if strings.HasSuffix(req.URL.Path, "/") {
		slices.Reverse(candidates)
	}
	if d.isSinglePage && strings.HasPrefix(req.Header.Get("Accept"), "text/html") && path.Ext(name) == "" {
		candidates = append(candidates, "index.html")
	}
	for _, candidate := range candidates {
		file, size := d.open(candidate)
		if file == nil {
			continue
		}
		resp.StatusCode, resp.Body, resp.ContentLength = http.StatusOK, file, size
		resp.Header.Set("Content-Type", mime.TypeByExtension(path.Ext(candidate)))
		if candidate == index && !strings.HasSuffix(req.URL.Path, "/") { // its relative links require the slash
			resp.StatusCode = http.StatusMovedPermanently
			resp.Header.Set("Location", (&url.URL{Path: req.URL.Path + "/", RawQuery: req.URL.RawQuery}).String())
		}
		break
	}
	return resp, nil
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
