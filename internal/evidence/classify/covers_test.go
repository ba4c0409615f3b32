package classify

import "testing"

func TestCoversRoutesAndPrefixes(t *testing.T) {
	private := PrivateRoute("POST", Hash("POST /docs"))
	for entry, want := range map[string]map[string]bool{
		"denied":                      {"": true, "GET /a": true, private: true},
		"slow:/docs/**":               {"GET /docs": false},
		"denied:GET /docs":            {"GET /docs": true, Page("GET /docs", 1): true, "GET /docs/a": false, private: false, "": false},
		"denied:/docs":                {"GET /docs": true, "HEAD /docs": true, private: true, "GET /docs/": false},
		"denied:GET /docs/*":          {"GET /docs/*": true, "GET /docs/a": false},
		"denied:GET /docs/**":         {"GET /docs": true, "GET /docs/": true, Page("GET /docs/a/*", 1): true, "GET /docs2": false, "POST /docs/a": false},
		"denied:/docs/**":             {"POST /docs/a": true, private: true, "GET /a/docs/b": false, "": false},
		"denied:/shop.Cart/**":        {"/shop.Cart/Add": true, "/shop.Carts/Add": false},
		"denied:" + private:           {"POST /docs": true, private: true, "GET /docs": false},
		"denied:" + Page("GET /a", 1): {Page("GET /a", 1): true, Page("GET /a", 2): false, "GET /a": false},
	} {
		for page, covered := range want {
			if got := Covers([]string{entry}, "denied:"+page); got != covered {
				t.Errorf("%q covers %q: got %t", entry, page, got)
			}
		}
	}
}

func TestNoRequestNamesAPrefix(t *testing.T) {
	if name := "denied:" + Route("GET", "/docs/**"); Covers([]string{name}, "denied:GET /docs/a") {
		t.Errorf("%q is a prefix", name)
	}
}
