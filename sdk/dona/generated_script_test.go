package dona_test

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestScriptWithTheMediaTypeOfHTML(t *testing.T) {
	script := "window.env = {};" + strings.Repeat(" a();", 2000)
	for _, c := range []struct {
		body, encoding, options string
		missing                 bool
	}{
		{body: script},
		{body: "a()"},
		{body: script, encoding: "gzip"},
		{body: script, options: "nosniff", missing: true},
		{body: "\n<!doctype html>", missing: true},
		{body: "<!doctype html>", encoding: "gzip", missing: true},
	} {
		body := bytes.NewBufferString(c.body)
		if c.encoding != "" {
			body.Reset()
			w := gzip.NewWriter(body)
			_, _ = w.Write([]byte(c.body))
			_ = w.Close()
		}
		application := func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			w.Header().Set("Content-Encoding", c.encoding)
			w.Header().Set("X-Content-Type-Options", c.options)
			_, _ = w.Write(body.Bytes())
		}
		synctest.Test(t, func(t *testing.T) {
			browser := newSampledSite(t, promotedWithStandby(), true, application, application).client("192.0.2.1:1")
			browser.get("/")
			sample := browser.get("/config.js", fromPage, "Accept-Encoding: gzip")
			if sample == nil || sample.Missing != c.missing {
				t.Errorf("%.20q %s %s: got the sample %v", c.body, c.encoding, c.options, sample)
			}
			if !bytes.Equal(browser.response.Body.Bytes(), body.Bytes()) {
				t.Errorf("%.20q %s: the body changed", c.body, c.encoding)
			}
		})
	}
}
