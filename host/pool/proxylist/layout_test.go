package proxylist

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// describe parses a list and returns every value, then the rejections.
func describe(list string, o Options) string {
	o.Inline, o.Now = true, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	entries, rejected := Parse(list, o)
	var all []string
	for _, e := range entries {
		s := show(e)
		if !e.Expires.IsZero() {
			s += " " + e.Expires.Format(time.RFC3339)
		}
		if e.Labels() != nil {
			s += fmt.Sprint(" ", e.Labels())
		}
		all = append(all, s)
	}
	for _, r := range rejected {
		all = append(all, r.String())
	}
	return strings.Join(all, "; ")
}

const (
	bare  = `192.0.2.1:80`
	login = bare + ` "al" "s3cret"`
	both  = login + `; 192.0.2.2:81 "al" "s3cret"`
)

// layouts maps a result to the lists that must give it without any setting.
var layouts = map[string][]string{
	bare: {
		"192.0.2.1:80:Germany", "192.0.2.1:80:United States", "192.0.2.1:80:de", "192.0.2.1:80#first", "192.0.2.1,80.0,,", "192.0.2.1:80,",
		"Proxy\n192.0.2.1:80", "ip,port,country,anonymity\n192.0.2.1,80.0,US,elite", `{"proxy":"192.0.2.1:80","https":false}`,
		`{"data":{"count":1,"proxy_list":["192.0.2.1:80"]},"notes":["none"]}`,
	},
	login: {
		"al:s3cret:192.0.2.1:80", "192.0.2.1:80@al:s3cret", "al:s3cret@192.0.2.1:80#first", `"192.0.2.1:80:al:s3cret"`,
		"\u200b192.0.2.1:80:al:s3cret\u00a0", "192.0.2.1\t80\tal\ts3cret", "192.0.2.1  80  al  s3cret # first", "192.0.2.1 | 80 | al | s3cret",
		"al;s3cret;192.0.2.1;80", "192.0.2.1:80,al,s3cret", "192.0.2.1:80 al:s3cret", `"192.0.2.1", "80", "al", "s3cret"`,
		"Host,Port,Username,Password\n192.0.2.1,80,al,s3cret", "sep=;\nPass;IP Address;Login;Port;\n;;;;\ns3cret;192.0.2.1;al;80;",
		"#,ip,port,user,pass,note\n1,192.0.2.1,80,al,s3cret,\"two\nlines\"", "host port user pass\n192.0.2.1 80 al s3cret",
		"\tproxy\ttype\n0\tal:s3cret@192.0.2.1:80\tresidential", `[["192.0.2.1",80,"al","s3cret"]]`,
		`{"next":null,"results":[{"proxy_address":"192.0.2.1","port":80,"username":"al","password":"s3cret"}]}`,
		`[{"ip":"2001:db8::9","host":"192.0.2.1","port":"80","auth":{"login":"al","password":"s3cret"}}]`,
	},
	both: {
		"192.0.2.1:80:al:s3cret,192.0.2.2:81:al:s3cret", "al:s3cret@192.0.2.1:80; al:s3cret@192.0.2.2:81;", "192.0.2.1:80:al:s3cret 192.0.2.2:81:al:s3cret",
		"192.0.2.1:80:al:s3cret\r192.0.2.2:81:al:s3cret\r", "192.0.2.1:80:al:s3cret\n\ufeff192.0.2.2:81:al:s3cret",
		"ip,port,user,pass\n192.0.2.1,80,al,s3cret\nuser,pass,ip,port\nal,s3cret,192.0.2.2,81",
		`{"url":"al:s3cret@192.0.2.1:80"}` + "\n" + `{"url":"al:s3cret@192.0.2.2:81"}`,
		`{"list":{"7":{"proxy":"al:s3cret@192.0.2.1:80"},"8":{"proxy":"al:s3cret@192.0.2.2:81"}}}`,
	},
	"socks5://" + login: {
		"socks5:192.0.2.1:80:al:s3cret", "socks5 192.0.2.1 80 al s3cret", "socks5://al:s3cret@192.0.2.1:80/#first",
		"type,ip,port,user,pass\nSOCKS5,192.0.2.1,80,al,s3cret", `[{"ip":"192.0.2.1","port":80,"user":"al","pass":"s3cret","protocols":["socks4","socks5"]}]`,
	},
	bare + " 2026-01-01T10:00:00Z": {
		`{"code":0,"data":[{"ip":"192.0.2.1","port":80,"expire_time":"2026-01-01 10:00:00"}]}`,
		`[{"ip":"192.0.2.1","port":80,"expiresAt":1767261600000}]`, "ip,port,ttl\n192.0.2.1,80,36000",
	},
	bare + ` "al" "1234"`:                                   {"al:1234:192.0.2.1:80", "192.0.2.1:80@al:1234", "192.0.2.1:80:al:1234", "al,1234,192.0.2.1,80"},
	bare + ` "al" "p%w"`:                                    {"al:p%w@192.0.2.1:80", "al:p%25w@192.0.2.1:80"},
	bare + ` "al" "a,b:1;c;"`:                               {"192.0.2.1:80:al:a,b:1;c;", `192.0.2.1,80,al,"a,b:1;c;"`},
	bare + ` "al" "#x"`:                                     {"192.0.2.1\t80\tal\t#x", "ip\tport\tuser\tpass\n192.0.2.1\t80\tal\t#x"},
	bare + ` "john.doe" "12@,x"`:                            {"john.doe:12@,x@192.0.2.1:80"},
	"socks5://" + bare:                                      {"192.0.2.1:80:SOCKS5"},
	`[2001:db8::1]:80 "al" "pw"`:                            {"2001:db8::1,80,al,pw", "al:pw:[2001:db8::1]:80", "[2001:db8::1]:80:al:pw"},
	`gate.example:80 "al" "p:w"`:                            {"al:p:w:gate.example:80", "gate.example:80@al:p:w"},
	`squid:3128 "john.doe" "1234"`:                          {"squid:3128:john.doe:1234"},
	`h:1 "u" "s1"; h:1 "u" "s2"; line 3: duplicates line 1`: {"h:1:u:s1\nh:1:u:s2\nu:s1@h:1"},
	"h:1; h:2": {"\xff\xfeh\x00:\x001\x00\r\x00\n\x00h\x00:\x002\x00", "h:1,h:2"},
}

func TestDetectedLayouts(t *testing.T) {
	for want, lists := range layouts {
		for _, list := range lists {
			if got := describe(list, Options{}); got != want {
				t.Errorf("%q:\n got %s\nwant %s", list, got, want)
			}
		}
	}
}

func TestConfiguredLayouts(t *testing.T) {
	for _, c := range []struct {
		o          Options
		list, want string
	}{
		{Options{Template: "user:pass:host:port"}, "al:1234:squid:80", `squid:80 "al" "1234"`},
		{Options{Template: "{login}:{password}@{ip}:{port}"}, "http://al:p%41@:@h:80", `http://h:80 "al" "p%41@:"`},
		{Options{Template: "protocol://host:port"}, "socks5://h:80", "socks5://h:80"},
		{Options{Template: "host:port:user:pass:label.country"}, "h:80:al:p:w:DE", `h:80 "al" "p:w" map[country:DE]`},
		{Options{Template: "host:port:user:pass:expires"}, "h:80:al:pw:2026-02-01 10:00:00", `h:80 "al" "pw" 2026-02-01T10:00:00Z`},
		{Options{Template: "host,port,_,user,pass"}, "ip,port,city,a,b\n192.0.2.1,80,\"a,b\",al,s3cret\nh,1", login + "; line 3: " + errTemplate.Error()},
		{Options{}, "IP,Port,Auth\n192.0.2.1,80,al:s3cret", login},
		{Options{Template: `host\t_`}, "192.0.2.1:80\tUS", bare},
		{Options{Fields: map[string]string{"host": "Adresse", "username": "Benutzer", "password": "Kennwort", "expires": "_"}},
			"Adresse;Port;Benutzer;Kennwort;Expires\n192.0.2.1;80;al;s3cret;1.2.2030", login},
		{Options{Items: "$.b", Zone: time.FixedZone("", 8*3600), Fields: map[string]string{"host": "at[0]", "port": "at[1]", "expires": "end", "label.country": "geo.cc"}},
			`{"a":["h:1"],"b":[{"at":["192.0.2.1",80],"end":"2026-01-01 10:00","geo":{"cc":"DE"}}]}`, bare + " 2026-01-01T02:00:00Z map[country:DE]"},
	} {
		if got := describe(c.list, c.o); got != c.want {
			t.Errorf("%q:\n got %s\nwant %s", c.list, got, c.want)
		}
	}
	for _, template := range []string{"", "host", "user:pass", "host:port:port", "h:80:al:s3cret"} {
		if err := CheckTemplate(template); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("template %q: %v", template, err)
		}
	}
}

func TestAmbiguousListsAreRejected(t *testing.T) {
	for want, lists := range map[string][]string{
		"source.template": {
			"al:1234:gate.vendor.example:80", "al:s3cret:squid:80", "192.0.2.1:80:s3cret",
			"192.0.2.1,80,al,s3cret,US", "Exported 2026", "192.0.2.1,99999,john.doe,1234", "http://al:s3cret%@h:80", "ip,port,port\nh,1,2",
		},
		"port from 1 to 65535":   {"192.0.2.1:99999:john.doe:1234", "ip,port\nh,s3cret", "ip;port\nh;8.000"},
		"source.fields.port":     {"host,port,user,pass\ngate.example,,proxy,s3cret"},
		"source.fields.password": {"ip,port,user,kennwort\nh,1,al,s3cret"},
		"source.fields.expires":  {"ip,port,expires\nh,1,01/02/2030"},
		"source.timezone":        {`[{"ip":"h","port":1,"expires":"2020-01-01"}]`},
		"source.items":           {`{"a":["h:1"],"b":["h:2"]}`, `{"error":"bad token s3cret"}`},
		"quote values":           {"ip,port,user,pass\nh,1,al,s3cret,x"},
		"quotation mark":         {"ip,port,user,pass\nh,1,al,\"s3cret"},
		"unsupported scheme":     {"192.0.2.1:80:socks6", "ip,port,protocol\nh,1,vmess"},
		"near line 2":            {"[\"h:1\",\ns3cret]"},
		"export it as CSV":       {"PK\x03\x04"},
	} {
		for _, list := range lists {
			entries, rejected := Parse(list, Options{Inline: true})
			if got := fmt.Sprint(rejected); len(entries) != 0 || len(rejected) != 1 || !strings.Contains(got, want) || strings.Contains(got, "s3cret") {
				t.Errorf("%q: %v %s; want %q", list, entries, got, want)
			}
		}
	}
	if got := describe("192.0.2.1:80:al:s3cret,192.0.2.2:99999:al:pw", Options{}); !strings.HasPrefix(got, login+"; line 1: proxy 2 must have a port") {
		t.Errorf("an invalid proxy on a shared line: %s", got)
	}
}

// FuzzCSV checks that a password written by encoding/csv is read back unchanged.
func FuzzCSV(f *testing.F) {
	for _, password := range []string{`a"b`, `"`, " a,b", "#a", "a # b", "192.0.2.9:80", "host"} {
		f.Add(password)
	}
	f.Fuzz(func(t *testing.T, password string) {
		if password += "x"; len(password) > 255 || textfile.Check(password) != nil || strings.ContainsFunc(password, func(r rune) bool { return !strconv.IsPrint(r) }) {
			return
		}
		for _, comma := range ",;\t|" {
			var list bytes.Buffer
			w := csv.NewWriter(&list)
			w.Comma = comma
			if err := w.WriteAll([][]string{{"ip", "port", "user", "pass"}, {"192.0.2.1", "80", "al", password}}); err != nil {
				t.Fatal(err)
			}
			if got, want := describe(list.String(), Options{}), fmt.Sprintf(`%s "al" %q`, bare, password); got != want {
				t.Fatalf("%q: got %s", &list, got)
			}
		}
	})
}

func TestOnlyAddressInFreeText(t *testing.T) {
	for line, want := range map[string]string{
		`<Proxy US 0.11s [HTTPS] 192.0.2.1:80>`:             bare,
		`<Proxy -- 0.32s [HTTP: High, HTTPS] 192.0.2.1:80>`: bare,
		`192.0.2.1:80 90ms UA [TOV "Net"]`:                  bare,
		`socks5://192.0.2.1:80 90ms UA [TOV "Net"]`:         "socks5://" + bare,
		`<Proxy US 0.11s [HTTPS] 192.0.2.1:99999>`:          "line 1: ",
		`<Proxy US 192.0.2.2:80> <Proxy "x"y 192.0.2.1:80>`: "line 1: ",
		// A login must not be dropped.
		`<Proxy US 0.11s [HTTPS] al:s3cret@192.0.2.1:80>`: "line 1: ",
		`192.0.2.1:80 al "s3cret`:                         "line 1: ",
		`192.0.2.1:80 al "s3"cret`:                        "line 1: ",
		`192.0.2.1:80 al s3cret [US]`:                     "line 1: ",
	} {
		if got := describe(line, Options{}); got != want && (want != "line 1: " || !strings.HasPrefix(got, want)) {
			t.Errorf("%s: got %s, want %s", line, got, want)
		}
	}
}
