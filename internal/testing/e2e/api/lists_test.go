//go:build linux

package api

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/sdk/dona"
)

func listedUUID(i int) string { return fmt.Sprintf("%08x-aaaa-4bbb-8ccc-%012x", i, i) }

// writeUUIDs writes the IDs from first to last.
func (s *sandbox) writeUUIDs(name string, first, last int) {
	var text strings.Builder
	for i := first; i <= last; i++ {
		text.WriteString(listedUUID(i) + "\r\n")
	}
	s.Write(name, text.String())
}

// expectDark checks the flag "dark" for a unit, with the SDK and with OFREP.
func (s *sandbox) expectDark(client *dona.Client, unit string, want bool) {
	s.Helper()
	got, err := s.currentFlags(client).Flag(s.Context(), "dark", dona.Request{Unit: unit})
	if err != nil || got.Value.Bool(!want) != want {
		s.Errorf("%s: got %+v, %v, want %t", unit, got, err, want)
	}
	s.UntilPrinted(fmt.Sprintf(`"value":%t`, want), ofrepFlags+"/dark"+ofrepToken+`-d '{"context":{"targetingKey":"`+unit+`"}}'`)
}

func TestLongestListFromFile(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost("web")
	s.Sh("mkdir config; dona token create app --role evaluator --service web >token")
	s.writeUUIDs("config/ids.txt", 1, 100_000)
	// brief runs a command that must not print the whole list.
	brief := func(code int, want, command string) {
		t.Helper()
		s.MustPrint(code, want, fmt.Sprintf("code=0; dona --timeout 2m %s >out || code=$?; head -c 5000 out; test $(wc -c <out) -lt 5000 || exit 99; exit $code", command))
	}
	brief(0, "(100000 values, sha256 ", "flag set web dark --type bool --match '@unit in_file config/ids.txt -> true'")
	client := s.DialSDK("web")
	s.registerVariants(client, "v1")
	s.expectDark(client, listedUUID(100_000), true)
	s.expectDark(client, listedUUID(100_001), false)
	brief(0, "@unit in 00000001-", "explain web --flag dark --unit "+listedUUID(5))
	brief(0, "web: unchanged", "export web >web.yaml && dona --timeout 2m apply --prune -f web.yaml")

	s.Write("config/web.yaml", "service: web\nflags:\n  dark:\n    type: bool\n    match: ['@unit in_file ids.txt -> true']\n")
	s.writeUUIDs("config/ids.txt", 3, 100_001)
	brief(0, fmt.Sprintf("adds listed values of @unit (1): %s\n    impact: removes listed values of @unit (2): ", listedUUID(100_001)), "apply -f config")
	s.expectDark(client, listedUUID(100_001), true)
	s.expectDark(client, listedUUID(1), false)
	brief(0, "web: unchanged", "diff -f config")
	brief(0, "(100000 values, sha256 ", "flag history web dark")
	brief(0, "", "flag revert web dark")
	s.expectDark(client, listedUUID(1), true)
	s.expectDark(client, listedUUID(100_001), false)
	brief(0, "web: applied", "apply -f config")
	brief(0, "disabled", "flag set web dark --disabled")
	s.expectDark(client, listedUUID(100_001), false)

	s.writeUUIDs("few.txt", 1, 1500)
	brief(0, "", "segment set web few --match '@unit in_file few.txt'")
	s.writeUUIDs("few.txt", 2, 1501)
	brief(0, "", "segment set web few --match '@unit in_file few.txt'")
	brief(0, "(1500 values, sha256 ", "segment history web few")

	brief(0, "", "segment set other beta --match '@unit in_file config/ids.txt'")
	s.MustPrint(0, "split it at the --- lines", "dona --timeout 2m export --all >all.yaml")
}

func TestListsInCommandsAndFiles(t *testing.T) {
	s := newSandbox(t, "curl")
	s.StartMTLSHost()
	s.Write("ids.txt", "u2\nu1\n")
	s.MustPrint(0, "@unit in u1,u2", "dona segment set web beta --match '@unit in_file ids.txt'")
	s.MustPrint(0, "requires user not_in/i u1,u2", "dona flag set web dark --type bool --require 'user not_in_file/i -' <ids.txt")
	s.MustPrint(0, `has the single value "[RU]"`, `dona flag set web old --type bool --match 'country not_in "[RU]" -> true' >/dev/null 2>&1; dona flag list web`)
	entries := s.WebStatus().AuditSequence
	s.MustPrint(0, "web: unchanged", "dona export web | dona apply --prune -f -")

	s.Write("block.yaml", "service: web\nsegments:\n  beta:\n    match:\n      - |\n        @unit in\n        u1\n        u3\n")
	s.Write("empty.yaml", "service: web\nsegments:\n  beta:\n    match: ['@unit in_file /dev/null']\n")
	s.MustPrint(2, "as in RU", "dona flag set web dark --match 'country not_in [RU] -> true'")
	s.MustPrint(2, "as in CH,DE", "dona flag set other dark --require 'country in CH DE'")
	s.MustPrint(2, "as in u2,u1", `dona segment set web beta --match "@unit in $(cat ids.txt)"`)
	s.MustPrint(2, "has no IDs", "dona segment set web beta --match '@unit in_file /dev/null'")
	s.MustPrint(3, "as in u1,u3", "dona apply -f block.yaml")
	s.MustPrint(3, "empty.yaml:4:13: /dev/null has no IDs", "dona apply -f empty.yaml")

	// The host does not open a path, although this one is in its working directory.
	s.MustPrint(0, "in_file requires a path and the dona command", ofrepCurl+`/dona.v1.Declarative/Apply --cert $DONA_IDENTITY/cert.pem --key $DONA_IDENTITY/key.pem \
		--json '{"files":[{"name":"a","content":"{service: web, segments: {beta: {match: [user in_file ids.txt]}}}"}]}'`)
	if got := s.WebStatus().AuditSequence; got != entries {
		t.Errorf("the audit log grew from %d to %d entries", entries, got)
	}
}
