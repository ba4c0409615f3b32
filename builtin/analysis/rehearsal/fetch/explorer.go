package fetch

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
)

// An Explorer has what the requests to both variants share.
type Explorer struct {
	Transport     http.RoundTripper // to the endpoints
	Browser       browser.Browser   // optional
	Public, Local http.RoundTripper // to other sites, and to other ports of this machine; optional
	Secret        string            // of the login

	Explores  bool               // the explore setting
	Static    bool               // both variants are files, so no request can change data
	KeepLines bool               // keep the text of anonymous pages for a report
	Stop      context.CancelFunc // ends the rehearsal
	Err       error              // of the browser
	// MayDownload selects the downloads and media files of a public page that are requested. It is optional.
	MayDownload func(ctx context.Context, page *View, file *url.URL) bool

	sawBlank    bool // on the canary, so stable's pages must be tested too
	publicFiles fileCache
	local       localAPIs
}

// UsesLocalAPI reports whether the browser's requests to other local ports are sent.
func (e *Explorer) UsesLocalAPI() bool { return e.local.inUse() }

// fail ends the rehearsal, because the browser is no longer usable.
func (e *Explorer) fail(ctx context.Context, err error) {
	if ctx.Err() == nil {
		e.Err = err
		e.Stop()
	}
}

// hasSecret reports whether a URL or a body contains the password, as it is or in a usual encoding.
func (e *Explorer) hasSecret(text string) bool {
	inQuery, _ := url.QueryUnescape(text) // empty if the text is not encoded like that
	inPath, _ := url.PathUnescape(text)
	inJSON := strings.NewReplacer(`\"`, `"`, `\\`, `\`).Replace(text)
	return slices.ContainsFunc([]string{text, inQuery, inPath, inJSON}, func(form string) bool { return strings.Contains(form, e.Secret) })
}
