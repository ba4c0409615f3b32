package rehearsal

import (
	"net/http"
	"strings"
	"testing"
)

func TestAdviceNamesTheHostHeader(t *testing.T) {
	rejects := site{"*": status(http.StatusBadRequest)}
	for name, c := range map[string]struct {
		trial *trial
		want  bool
	}{
		"both check it":    {&trial{stable: rejects, canary: rejects, unnamed: true}, true},
		"a new check":      {&trial{stable: shop(nil), canary: rejects, unnamed: true}, true},
		"a check with 403": {&trial{stable: shop(nil), canary: site{"*": status(http.StatusForbidden)}, unnamed: true}, true},
		"a known name":     {&trial{stable: shop(nil), canary: rejects}, false},
		"a removed page":   {&trial{stable: shop(nil), canary: shop(site{"/about": nil}), unnamed: true}, false},
		"no connection":    {&trial{unnamed: true}, false},
	} {
		if detail := c.trial.run(t).Detail; strings.Contains(detail, "Host: localhost") != c.want {
			t.Errorf("%s: got %q", name, detail)
		}
	}
}
