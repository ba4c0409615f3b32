package pool

import "testing"

func TestPublicationNamesItsChangesWithoutSecrets(t *testing.T) {
	before := &published{document: "upstreams: [{name: a, weight: 3, source: {url: 'https://x/?key=1'}}, {name: b}]"}
	for document, want := range map[string]string{
		before.document + " # a comment": "",
		"upstreams: [{name: a, weight: 4, source: {url: 'https://x/?key=2'}}, {name: c}]": "upstreams.a.source.url,upstreams.a.weight from 3 to 4,upstreams.b (removed),upstreams.c (added)",
		"upstreams: [{name: b}, {name: a, weight: 3, source: {url: 'https://x/?key=1'}}]": "upstreams (reordered)",
	} {
		if got := publicationDetail(2, before, document)["changed"]; got != want {
			t.Errorf("%s: got %q, want %q", document, got, want)
		}
	}
}
