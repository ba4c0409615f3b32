package rehearsal

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

const (
	downloadPath = "/prices.pdf"
	jsonError    = `{"error": "no such bucket"}`
	textError    = "Error: no such bucket, try again\n"
)

var (
	pdfFile = "%PDF-1.7\n" + strings.Repeat("stream\n", 3000)
	csvFile = "name,price\n" + strings.Repeat("tea,3\n", 3000)
)

// sized states the length of its body, also for HEAD.
func sized(mediaType, body string) http.HandlerFunc {
	return respond(mediaType, body, "Content-Length", strconv.Itoa(len(body)))
}

// unsized responds to HEAD without a length.
func unsized(mediaType, body string) http.HandlerFunc {
	return byMethod(respond(mediaType, ""), respond(mediaType, body))
}

// zeroForHEAD responds to HEAD with the length of the body that it leaves out.
func zeroForHEAD(mediaType, body string) http.HandlerFunc {
	return byMethod(sized(mediaType, ""), sized(mediaType, body))
}

func byMethod(head, get http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodHead {
			head(w, r)
			return
		}
		get(w, r)
	}
}

func withDownload(file http.HandlerFunc) site {
	return lastChapter(linksTo(downloadPath), site{downloadPath: file})
}

func TestDownloadReplacedByAnErrorMessage(t *testing.T) {
	pdf := sized("application/pdf", pdfFile)
	for name, c := range map[string]struct {
		stable, canary http.HandlerFunc
		problem        string
	}{
		"JSON":                      {pdf, sized("application/json; charset=utf-8", jsonError), "returns application/json"},
		"JSON problem":              {pdf, sized("application/problem+json", jsonError), `returns application/problem\+json`},
		"text":                      {pdf, sized("text/plain", textError), "returns text/plain"},
		"text as HTML":              {pdf, sized("text/html", textError), "returns text/html"},
		"XML":                       {pdf, sized("application/xml", "<Error>NoSuchKey</Error>"), "returns application/xml"},
		"text with the file's type": {pdf, sized("application/pdf", textError), "is a short text"},
		"no bytes":                  {pdf, sized("application/pdf", ""), "is empty"},
		"status 204":                {pdf, status(204), "is empty"},
		"no bytes, no length":       {unsized("application/pdf", pdfFile), sized("application/pdf", ""), "is empty"},
		"JSON without lengths":      {unsized("application/pdf", pdfFile), unsized("application/json", jsonError), "returns application/json"},
		"JSON with length 0":        {zeroForHEAD("application/pdf", pdfFile), zeroForHEAD("application/json", jsonError), "returns application/json"},
		"JSON without HEAD":         {byMethod(status(405), pdf), byMethod(status(405), sized("application/json", jsonError)), "returns application/json"},
		"text for an untyped file":  {sized("application/octet-stream", pdfFile), sized("text/plain", textError), "returns text/plain"},
		"text for a table":          {sized("text/csv", csvFile), sized("text/plain", textError), "returns text/plain"},
		"JSON for an untyped table": {sized("application/octet-stream", csvFile), sized("application/json", jsonError), "returns application/json"},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			reply := newTrial(withDownload(c.stable), withDownload(c.canary)).run(t)
			expect(t, reply, breach, "links to "+downloadPath+", which "+c.problem, "asset:GET /docs/l")
		})
	}
	inBothModes(t, "media file", func(t *testing.T, newTrial func(stable, canary site) *trial) {
		version := func(body string) site {
			return lastChapter("<video src=/tour.mp4></video>", site{"/tour.mp4": sized("video/mp4", body)})
		}
		expect(t, newTrial(version("\x00\x00\x00\x18ftyp"), version("")).run(t), breach, "/tour.mp4, which is empty", "asset:GET /docs/l")
	})
}

func TestHealthyDownloadsPass(t *testing.T) {
	pdf := sized("application/pdf", pdfFile)
	for name, c := range map[string]struct {
		stable, canary http.HandlerFunc
		needsGET       bool
	}{
		"shorter":                 {pdf, sized("application/pdf", pdfFile[:600]), false},
		"much shorter":            {pdf, sized("application/pdf", pdfFile[:20]), true},
		"short on both":           {sized("application/pdf", pdfFile[:30]), sized("application/pdf", pdfFile[:20]), false},
		"shorter table":           {sized("text/csv", csvFile), sized("text/csv", "tea,3\n"), false},
		"shorter untyped table":   {sized("application/octet-stream", csvFile), sized("application/octet-stream", "tea,3\n"), true},
		"no length":               {pdf, unsized("application/pdf", pdfFile), false},
		"length 0 on both":        {zeroForHEAD("application/pdf", pdfFile), zeroForHEAD("application/pdf", pdfFile), false},
		"empty on both":           {sized("text/csv", ""), sized("text/csv", ""), false},
		"other spelling":          {sized("application/x-pdf", pdfFile), sized("Application/PDF; qs=0.9", pdfFile+"\n"), false},
		"more specific":           {sized("application/octet-stream", pdfFile), sized("application/pdf", pdfFile+"\n"), false},
		"less specific":           {pdf, sized("application/octet-stream", pdfFile+"\n"), false},
		"text on both":            {sized("text/plain", csvFile), sized("text/plain", "tea,3\n"), false},
		"other spelling of XML":   {sized("application/xml", "<a/>"), sized("text/xml", "<list/>"), false},
		"text of the same length": {sized("text/csv", csvFile), sized("text/plain", csvFile), false},
		"missing on stable":       {status(404), sized("text/plain", csvFile), true},
		"length 0 only now":       {pdf, zeroForHEAD("application/pdf", pdfFile), true},
		"empty without a length":  {unsized("text/csv", ""), sized("text/csv", ""), true},
		"mislabelled file":        {sized("application/zip", "PK\x03\x04"), sized("text/plain", "\x1f\x8b\x08\x00\x00"), true},
		"longer table as text":    {sized("text/csv", csvFile), sized("text/plain", csvFile+"milk,1\n"), true},
		"untyped table as text":   {sized("application/octet-stream", csvFile), sized("text/plain", "tea,3\n"), true},
	} {
		inBothModes(t, name, func(t *testing.T, newTrial func(stable, canary site) *trial) {
			tr := newTrial(withDownload(c.stable), withDownload(c.canary))
			expect(t, tr.run(t), pass, "no difference")
			sent := tr.requested(func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Path == downloadPath })
			if len(sent) > 0 && !c.needsGET {
				t.Error("the download got a GET, which may use up a one-time link")
			}
		})
	}
}

func TestStableIsSparedIfAllDownloadsHaveLengthZero(t *testing.T) {
	const pages, files = 6, 10
	var onStable, onCanary atomic.Int32
	version := func(requests *atomic.Int32) site {
		s := site{}
		file := zeroForHEAD("application/pdf", pdfFile)
		for page := range pages {
			var paths []string
			for i := range files {
				path := fmt.Sprintf("/files/%d-%d.pdf", page, i)
				paths = append(paths, path)
				s[path] = func(w http.ResponseWriter, r *http.Request) {
					requests.Add(1)
					file(w, r)
				}
			}
			s[fmt.Sprintf("/docs/%c", 'a'+page)] = document("<p>" + filler + linksTo(paths...))
		}
		return s
	}
	expect(t, rolloutOf(version(&onStable), version(&onCanary)).run(t), pass, "no difference")
	if onCanary.Load() != pages*files || onStable.Load() > pages*files/2 {
		t.Errorf("the canary got %d requests for files, and stable %d", onCanary.Load(), onStable.Load())
	}
}
