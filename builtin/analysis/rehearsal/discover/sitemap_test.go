package discover

import (
	"slices"
	"testing"
)

func TestSitemapWithSeveralFormsOfOneHost(t *testing.T) {
	sitemap := ParseSitemap([]byte(`<urlset><url><loc>/</loc></url><url><loc>https://www.example.com/a</loc></url>
<url><loc>https://Example.com/b</loc></url><url><loc>https://other.example/c</loc></url><url><loc>/d</loc></url></urlset>`))
	if want := []string{"/", "/a", "/b", "/d"}; !slices.Equal(sitemap.Pages, want) {
		t.Errorf("got %q, want %q", sitemap.Pages, want)
	}
}
