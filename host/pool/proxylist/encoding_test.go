package proxylist

import (
	"slices"
	"strings"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestAnotherEncodingRejectsOnlyTheLoginsThatItChanges(t *testing.T) {
	for name, c := range map[string]struct {
		list     string
		accepted int
		rejected []int
	}{
		"Latin-1 password":      {"192.0.2.1:80:u:p\xe9\n192.0.2.2:80:u:p", 1, []int{1}},
		"replaced password":     {"192.0.2.1:80:u:p\ufffd\n192.0.2.2:80:u:p", 1, []int{1}},
		"comment":               {"# caf\xe9\n192.0.2.2:80:u:p # Z\xfcrich", 1, nil},
		"unused column":         {"pass;user;ip;port;r\xe9gion\np;u;192.0.2.2;80;Z\xfcrich", 1, nil},
		"Latin-1 row":           {"ip,port,user,pass\n192.0.2.1,80,u,p\xe9\n192.0.2.2,80,u,p", 1, []int{2}},
		"row":                   {"ip,port,user,pass\n192.0.2.1,80,u,p\ufffd\n192.0.2.2,80,u,p", 1, []int{2}},
		"row of two lines":      {"ip,port,note,user,pass\n192.0.2.1,80,\"a\nb\",u,p\ufffd\n192.0.2.2,80,,u,p", 1, []int{2}},
		"JSON item":             {"[{\"ip\":\"192.0.2.1:80\",\"user\":\"u\",\"pass\":\"p\ufffd\"},\"192.0.2.2:80:u:p\"]", 1, []int{1}},
		"JSON escape":           {`[{"ip":"192.0.2.1:80","user":"u","pass":"p\ud800"},"192.0.2.2:80:u:\u0070"]`, 1, []int{1}},
		"lone surrogate":        {"\xff\xfeh\x00:\x001\x00:\x00u\x00:\x00\x3d\xd8", 0, []int{1}},
		"UTF-16 without a mark": {"h\x00:\x001\x00\n\x00h\x00:\x002\x00", 0, []int{1, 2}},
	} {
		entries, rejected := Parse(c.list, Options{Protocol: controlplanev1.Proxy_PROTOCOL_HTTP, Inline: true})
		var lines []int
		for _, r := range rejected {
			lines = append(lines, r.Line)
			if !strings.Contains(r.Reason, "UTF-8") {
				t.Errorf("%s: the reason %q names no encoding", name, r.Reason)
			}
		}
		if len(entries) != c.accepted || !slices.Equal(lines, c.rejected) {
			t.Errorf("%s: accepted %v and rejected %v", name, entries, rejected)
		}
		for _, e := range entries {
			if e.Credential.Username() != "u" || e.Credential.Password() != "p" {
				t.Errorf("%s: line %d has another login", name, e.Line)
			}
		}
	}
}
