//go:build linux

package shell

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// exits are the addresses from which the vendor's proxies connect to a site.
var exits = []string{"127.0.0.2", "127.0.0.3"}

// WithVendor starts a site and two proxies on loopback, and lists the proxies in proxies.txt. It returns
// a page about pools with that site in place of example.com, and with the settings that the manual
// prescribes for such addresses. It requires tinyproxy.
//
// The site names the exit of each request in its response, and fails the test if one bypasses the proxies.
func (s *Sandbox) WithVendor(page string) string {
	site := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
		exit, _, err := net.SplitHostPort(r.RemoteAddr)
		if err != nil || !slices.Contains(exits, exit) {
			s.Errorf("a request of %q came from %s, which is not a proxy of the list", r.UserAgent(), r.RemoteAddr)
		}
		_, _ = fmt.Fprintln(w, "Example Domain via", exit) // fails only if the client has left
	})
	var list strings.Builder
	for _, exit := range exits {
		list.WriteString(s.vendorProxy(exit))
	}
	s.Write("proxies.txt", list.String())
	return strings.NewReplacer(
		"https://example.com", "http://"+site,
		"--check-url ", "--allow-private --check-url ",
		"serve proxies.txt", "serve proxies.txt --listen 127.0.0.1:3128", // RunBlocks substitutes a free port
		"127.0.0.1:7602", "$DONA_HTTP_LISTEN",
		"    protocol:", "    allowAddresses: [loopback]\n    check: {probeConfig: {allow: [loopback], basic_target: '"+site+"'}}\n    protocol:",
		"    onUnavailable:", "    targetPolicy: {allowPrivate: true, allowPorts: [1024-65535]}\n    onUnavailable:",
		"\ngateway:\n", "\ngateway:\n  upstreams: {allow: [loopback]}\n",
	).Replace(page)
}

// vendorProxy starts a proxy and returns its line for a list. Its environment is empty,
// so that ExpectNoProcesses does not attribute it to the walkthrough.
func (s *Sandbox) vendorProxy(exit string) string {
	port := s.Port()
	conf := s.Write(port+".conf", "Listen 127.0.0.1\nPort "+port+"\nBind "+exit+"\nLogLevel Error\nBasicAuth user secret\n")
	s.Background("vendor"+port, "env -i %s -d -c %s", systest.Tool(s, "tinyproxy"), conf)
	systest.Until(s, "tinyproxy", func() bool {
		status, _ := systest.Get("http://127.0.0.1:" + port)
		return status != 0
	})
	return "127.0.0.1:" + port + ":user:secret\n"
}
