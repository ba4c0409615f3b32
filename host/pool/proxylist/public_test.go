package proxylist

import (
	"fmt"
	"strings"
	"testing"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// numbered turns each line's ADDR, or IP and PORT, into a different address.
func numbered(lines ...string) (list string) {
	for i, line := range lines {
		ip := fmt.Sprint("192.0.2.", i+1)
		list += strings.NewReplacer("ADDR", ip+":80", "IP", ip, "PORT", "80").Replace(line) + "\n"
	}
	return list
}

var listsWithNotes = [][]string{
	{"ADDR => success"}, {"ADDR => success", "ADDR => failure"}, {"ADDR -> reachable"}, {"ADDR - alive"}, {"ADDR\tOK\t231ms"},
	{"ADDR DE-H-S +"}, {"ADDR US-N - ", "ADDR IN-H-S! + ", "ADDR CO-N!", "ADDR PE-H +"},
	{"ADDR,US,Unknown"}, {"ADDR,US,New York", "ADDR,BR,São Paulo", "ADDR,ZZ,", "ADDR,GB,St. Helens"}, {"ADDR,us,false"},
	{"IP,PORT,US,elite"}, {"IP PORT Germany anonymous"}, {"IP;PORT;Germany;Berlin"}, {"ADDR United States"}, {"ADDR 中国 高匿"},
	{"ADDR|US|0.53"}, {"| ADDR | France | 120 |", "| ADDR | Japan | 340 |"}, {"ADDR [US] [elite]"}, {"ADDR (checked today)"},
	{"ADDR 120 450"}, {"ADDR 2026-01-01 10:00:00"}, {"ADDR 12:30"}, {"ADDR latency:120"}, {"ADDR office"}, {"US ADDR"}, {"1 ADDR de"},
	{"ADDR,US,Hetzner Online GmbH,AS24940,99.5%"}, {"ADDR very stable exit"}, {"ADDR,203.0.113.9,de"},
	{"ADDR:US:elite"}, {"ADDR:US:New York"}, {"ADDR:Germany:Berlin", "ADDR:France:Paris"},
	// Each of these has a line that would be a login on its own.
	{"ADDR near the office", "ADDR spare", "ADDR old router"},
	{"ADDR de mobile", "ADDR de hosting", "ADDR fr mobile"},
	{"ADDR,US,Unknown", "ADDR,DE,Unknown", "ADDR,eu,zone9"},
}

func TestNotesAreIgnored(t *testing.T) {
	for _, lines := range listsWithNotes {
		var want []string
		for i := range lines {
			want = append(want, fmt.Sprintf("192.0.2.%d:80", i+1))
		}
		if got := describe(numbered(lines...), Options{}); got != strings.Join(want, "; ") {
			t.Errorf("%q: %s", lines, got)
		}
		if got := Read(numbered(lines...), Options{}); len(got.Rejected) > 0 || !strings.Contains(got.Layout(), "ignored notes") {
			t.Errorf("%q without inline credentials: %v, layout %q", lines, got.Rejected, got.Layout())
		}
	}
}

func TestLoginsStayLogins(t *testing.T) {
	for _, logins := range [][]string{
		{"user pass"}, {"alice secret", "bob secret"}, {"al 1234"}, {"Admin 1234"}, {"Alice hunter2", "Bob s3cret"}, {"1000234 98765432"},
		{"qzkxwmtr 8h2kq0xw1b7c", "qzkxwmtr 8h2kq0xw1b7c"}, {"cust-cc-us-1 Pa55", "cust-cc-de-2 Pa55"}, {"al one", "al two"},
		{"al pw_country-us", "al pw_country-de", "bo pw_country-us"}, {"u1 (x9!", "u2 a$1"}, {"u1 (1.Gg$d7)"},
		{"u1 k3j4", "u2 OK", "u3 9sd8"}, // the other lines show that OK is a password
	} {
		for _, delimiter := range []string{":", " ", ",", ";", "\t", "|"} {
			var lines, want []string
			for i, login := range logins {
				lines = append(lines, strings.ReplaceAll("IP PORT "+login, " ", delimiter))
				user, pass, _ := strings.Cut(login, " ")
				want = append(want, fmt.Sprintf("192.0.2.%d:80 %q %q", i+1, user, pass))
			}
			if got := describe(numbered(lines...), Options{}); got != strings.Join(want, "; ") {
				t.Errorf("%q: %s", lines, got)
			}
		}
	}
}

func TestLoginsBesideNotes(t *testing.T) {
	for list, want := range map[string]string{
		"192.0.2.1:80 53816406:7200880":                 bare + ` "53816406" "7200880"`,
		"al:s3cret@192.0.2.1:80 US":                     login,
		"192.0.2.1:80:al:s3cret => success":             login,
		"192.0.2.1:80:al:s3 cret":                       "line 1: " + errColumns.Error(),
		"7,192.0.2.1,80,al,s3cret":                      "line 1: " + errColumns.Error(),
		"192.0.2.1,80,al,secret,DE":                     "line 1: " + errColumns.Error(),
		"192.0.2.1:80:al:s3cret\n192.0.2.2:81 DE-H-S +": login + "; 192.0.2.2:81",
	} {
		if got := describe(list, Options{}); got != want {
			t.Errorf("%q: %s, want %s", list, got, want)
		}
	}
}

var labeledLists = []struct {
	list string
	o    Options
	want string // ? marks a hint
}{
	{list: "192.0.2.1:80", want: "http?"},
	{list: numbered("http://ADDR", "https://ADDR", "socks4://ADDR", "SOCKS4A://ADDR", "socks5://ADDR,US,Unknown"), want: "http https socks4 socks4a socks5"},
	{list: numbered("ADDR:socks4", "socks5:ADDR", "ADDR - SOCKS4", "SOCKS5 IP PORT US", "socks5://ADDR:Germany"), want: "socks4? socks5? socks4? socks5? socks5"},
	{list: `{"host":"192.0.2.1","port":8080,"type":"https"}`, want: "https?"},
	{list: `[{"url":"socks4://192.0.2.1:80","protocol":"http"},{"ip":"192.0.2.2","port":80,"protocols":["socks4"]}]`, want: "socks4 socks4?"},
	{list: `[{"ip":"192.0.2.1","port":80,"http":false,"socks5":true}]`, want: "socks5?"},
	{list: "ip;port;http;ssl;socks4;socks5\n" + numbered("IP;1080;0;0;0;1.0", "IP;80;0;0;1;0", "IP;80;0;0;1;1", "IP;80;0;1;0;1", "IP;80;0;0;0;0"), want: "socks5? socks4? socks5? http? http?"},
	{list: "Host,Port,HTTP,SOCKS 5\n192.0.2.1,80,No,Yes", want: "socks5?"},
	{list: `{"socks5":["192.0.2.1:1080"],"http":["192.0.2.2:80"]}`, want: "http? socks5?"},
	{list: `{"socks5":["192.0.2.1:1080"],"http":["192.0.2.2:80"]}`, o: Options{Items: "socks5"}, want: "socks5?"},
	{list: `{"data":{"SOCKS4_proxies":[{"ip":"192.0.2.1","port":80}],"https":["192.0.2.2:80 DE"],"socks5":[],"count":2}}`, want: "socks4? http?"},
	{list: "socks5://h:80", o: Options{Template: "protocol://host:port"}, want: "socks5"},
	{list: "socks5://h:80\nh:81", o: Options{Template: "host:port"}, want: "socks5 http?"},
	{list: "h:80:socks5", o: Options{Template: "host:port:protocol"}, want: "socks5?"},
}

func TestOnlySchemesAreAuthoritative(t *testing.T) {
	for _, c := range labeledLists {
		c.o.Protocol = controlplanev1.Proxy_PROTOCOL_HTTP
		entries, rejected := Parse(c.list, c.o)
		var got []string
		for _, e := range entries {
			scheme, _, _ := strings.Cut(e.String(), ":")
			if !e.Scheme {
				scheme += "?"
			}
			got = append(got, scheme)
		}
		if strings.Join(got, " ") != c.want || len(rejected) > 0 {
			t.Errorf("%q: %v %v, want %s", c.list, got, rejected, c.want)
		}
	}
}

func TestLayoutIsReported(t *testing.T) {
	for list, want := range map[string]string{
		"":                                   "",
		numbered("ADDR => success"):          "host:port and ignored notes",
		numbered("socks5://ADDR,US,Unknown"): "scheme://host:port and ignored notes",
		numbered("IP;PORT;al;s3cret"):        "host;port and a login",
		numbered("al:s3cret:ADDR"):           "user:pass:host:port",
		numbered("ADDR", "ADDR:al:s3cret", "ADDR:al:s3cret", "invalid:"): "host:port:user:pass (2); host:port (1)",
		"ip,port,type,city\n192.0.2.1,80,http,Bonn":                      "named fields host, port, protocol",
	} {
		if got := Read(list, Options{Inline: true}).Layout(); got != want {
			t.Errorf("%q: %q, want %q", list, got, want)
		}
	}
}

// FuzzNotes checks that no text after an arrow becomes a login.
func FuzzNotes(f *testing.F) {
	for _, text := range []string{"success", "al s3cret", "al:s3cret", "", `"`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		entries, _ := Parse("192.0.2.1:80 => "+strings.Join(strings.Fields(text), " "), Options{Inline: true})
		for _, e := range entries {
			if e.Address() == bare && !e.Credential.IsZero() && !strings.Contains(text, "192.0.2.1") {
				t.Fatalf("read %s", show(e))
			}
		}
	})
}

func BenchmarkParse(b *testing.B) {
	for name, format := range map[string]string{"bare": "", "logins": ":userN:s3cret", "notes": " DE-H-S Nms"} {
		for _, n := range []int{MaxLines / 10, MaxLines} {
			var list strings.Builder
			for i := range n {
				fmt.Fprintf(&list, "192.0.2.%d:%d%s\n", i%250+1, i/250+1, strings.ReplaceAll(format, "N", fmt.Sprint(i)))
			}
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				for b.Loop() {
					if entries, _ := Parse(list.String(), Options{Inline: true}); len(entries) != n {
						b.Fatalf("%d entries", len(entries))
					}
				}
			})
		}
	}
}
