package egress

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Every client can send GET and POST requests through both gateways and each proxy protocol, in
// absolute form and through CONNECT. A client without a valid login gets 407.
func TestClients(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	for _, c := range p.startClients() {
		for i, upstream := range upstreams {
			for j, req := range requests(c, upstream, 0) {
				if r := p.exchange(c, req, clientPassword, p.gateways[(i+j)%2]); r.err != nil {
					t.Error(r)
				}
			}
		}
		switch c := c.(type) {
		case *browser:
			p.checkWebSockets(c)
			p.checkBrowserLogin(c)
		case gitClient:
			p.checkCloneAndPush(c)
			p.checkLoginRequired(c)
		case nodeClient:
			p.checkNodeModules()
			p.checkLoginRequired(c)
		default:
			p.checkLoginRequired(c)
		}
	}
	p.stop()
}

func (p *pool) checkLoginRequired(c client) {
	for _, password := range []string{"", "wrong"} {
		for _, req := range requests(c, "http", 0) {
			if r := p.exchange(c, req, password, p.gateways[0]); r.status != http.StatusProxyAuthRequired {
				p.t.Errorf("with the password %q, want 407: %v", password, r)
			}
		}
	}
}

// checkNodeModules uses Node's http and https modules, which share no code with fetch.
func (p *pool) checkNodeModules() {
	script, err := filepath.Abs(nodeDir + "/request.js")
	systest.Must(p.t, err)
	for i, upstream := range upstreams {
		for _, scheme := range schemes {
			url := scheme + "://" + upstream + ".example/echo"
			ctx, cancel := context.WithTimeout(p.t.Context(), systest.Patience)
			got, err := p.runClient(ctx, "", "node", script, p.gateways[i%2].url(clientPassword).String(), url, p.siteCert.file)
			cancel()
			if want := describeRequest(upstream, http.MethodGet, scheme == "https", "", ""); err != nil || got != want {
				p.t.Errorf("node, GET %s: got %q, %v, want %q", url, got, err, want)
			}
		}
	}
}

func (p *pool) checkCloneAndPush(c gitClient) {
	for i, upstream := range upstreams {
		dir, repo := "clone-"+upstream, "git/"+upstream+".git"
		c.git("clone", "--config", "http.proxy="+p.gateways[i%2].url(clientPassword).String(), "https://"+upstream+".example/"+repo, dir)
		if got, err := os.ReadFile(p.Path(dir, "file")); err != nil || string(got) != gitFile {
			p.t.Errorf("the file cloned through %s differs: %d bytes, %v", upstream, len(got), err)
		}
		want := c.commitFile(dir, rand.Text())
		c.git("-C", dir, "push", "origin", "main")
		if got := c.git("-C", repo, "rev-parse", "main"); got != want {
			p.t.Errorf("after a push through %s, the repository is at %s, want %s", upstream, got, want)
		}
	}
}

func (p *pool) checkWebSockets(b *browser) {
	for origin := range b.tabs {
		got, want := "", "hello from "+origin
		err := b.evaluate(p.t.Context(), origin, fmt.Sprintf(`new Promise((resolve, reject) => {
			const s = new WebSocket(location.origin.replace("http", "ws") + "/socket");
			s.onopen = () => s.send(%q);
			s.onmessage = m => { resolve(m.data); s.close(); };
			s.onerror = () => reject("the WebSocket failed");
		})`, want), &got)
		if err != nil || got != want {
			p.t.Errorf("the WebSocket at %s returned %q, %v", origin, got, err)
		}
	}
}

// checkBrowserLogin checks that browsers are prompted for a login, and get no page without one.
func (p *pool) checkBrowserLogin(b *browser) {
	if b.challenges.Load() == 0 {
		p.t.Error("the browser was never prompted for a login")
	}
	for _, proxy := range p.proxies {
		proxy.site.pages.Store(0)
	}
	anonymous := p.startBrowser(b.path, "")
	for _, scheme := range schemes {
		err := anonymous.openTab(scheme + "://http.example") // nil if it displays the gateway's response
		if n := anonymous.challenges.Swap(0); n != 1 {
			p.t.Errorf("%s: a browser without a login was prompted %d times, want once: %v", scheme, n, err)
		}
	}
	for _, proxy := range p.proxies {
		if proxy.site.pages.Load() > 0 {
			p.t.Errorf("a browser without a login reached the site through %s", proxy.Name)
		}
	}
}
