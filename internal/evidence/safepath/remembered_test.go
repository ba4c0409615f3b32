package safepath

import (
	"net/url"
	"testing"
)

func TestSafeToRemember(t *testing.T) {
	for want, paths := range map[bool][]string{
		true:  {"/", "/pricing", "/notes/7", "/notes/7/", "/blog/2027/01/title", "/2027/01/05/title", "/api/2/items", "/docs/3.1/intro"},
		false: {"/tasks/7/done", "/notes/7/loeschen", "/notes/2027/loeschen/", "/api/2/notes/7/erledigt", "/7/done", "/cart/add/7", "/logout"},
	} {
		for _, path := range paths {
			if got := SafeToRemember(&url.URL{Path: path}); got != want {
				t.Errorf("%s: got %t", path, got)
			}
		}
	}
}
