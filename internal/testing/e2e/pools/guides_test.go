//go:build linux

package pools

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// TestPoolGuides runs the proxy pool guides with a site and proxies on loopback. It adds
// only the settings that the guides prescribe for such addresses.
func TestPoolGuides(t *testing.T) {
	for _, name := range []string{"serve", "production", "gateway"} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t, "tinyproxy", "curl", "openssl")
			site := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "Example Domain") })
			loopback := strings.NewReplacer(
				"https://example.com", "http://"+site,
				"--check-url ", "--allow-private --check-url ",
				"serve proxies.txt", "serve proxies.txt --listen 127.0.0.1:3128", // RunBlocks substitutes a free port
				"127.0.0.1:7602", "$DONA_HTTP_LISTEN",
				"    protocol:", "    allowAddresses: [loopback]\n    check: {probeConfig: {allow: [loopback], basic_target: '"+site+"'}}\n    protocol:",
				"    onUnavailable:", "    targetPolicy: {allowPrivate: true, allowPorts: [1024-65535]}\n    onUnavailable:",
				"\ngateway:\n", "\ngateway:\n  upstreams: {allow: [loopback]}\n",
			)
			s.Write("proxies.txt", s.vendorProxy()+s.vendorProxy())
			s.Write("pool.yaml", loopback.Replace(s.CodeBlock("docs/pools/production.md", "yaml")))
			s.RunBlocks(name, loopback.Replace(s.Page("docs/pools/"+name+".md")))
		})
	}
}

// vendorProxy starts a proxy and returns its line for a list. Its environment is empty,
// so that ExpectNoProcesses does not attribute it to the walkthrough.
func (s *sandbox) vendorProxy() string {
	port := s.Port()
	conf := s.Write(port+".conf", "Listen 127.0.0.1\nPort "+port+"\nLogLevel Error\nBasicAuth user secret\n")
	s.Background("vendor"+port, "env -i %s -d -c %s", systest.Tool(s, "tinyproxy"), conf)
	systest.Until(s, "tinyproxy", func() bool { status, _ := systest.Get("http://127.0.0.1:" + port); return status != 0 })
	return "127.0.0.1:" + port + ":user:secret\n"
}
