package egress

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func findBrowser() (string, error) {
	names := []string{"chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chromium-headless-shell"}
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("none of %v is on PATH", names)
}

// browser is a headless Chromium that selects its gateway with a PAC file.
type browser struct {
	*rpcConn
	t              *testing.T
	path, password string
	tabs           map[string]string // origin → DevTools session

	challenges    atomic.Int64    // 407 responses that prompted for a login
	loginSent     map[string]bool // by request ID; only handleEvent uses it
	networkErrors sync.Map        // DevTools session → its last network error
}

// startBrowser starts a browser that trusts the sites. If the password is empty, it cancels
// login prompts.
func (p *pool) startBrowser(path, password string) *browser {
	b := &browser{rpcConn: newRPCConn(p.t, 0), t: p.t, path: path, password: password, tabs: map[string]string{}, loginSent: map[string]bool{}}
	b.onEvent = b.handleEvent
	home, err := os.MkdirTemp(p.Path(), "b") // short, because it holds a Unix socket
	systest.Must(p.t, err)
	spki := sha256.Sum256(p.siteCert.Leaf.RawSubjectPublicKeyInfo)
	kind := map[string]string{"http": "PROXY", "https": "HTTPS"}[p.gateways[0].scheme]
	pac := fmt.Appendf(nil, `function FindProxyForURL(url, host) { return "%[1]s %[2]s; %[1]s %[3]s"; }`, kind, p.gateways[0].listen, p.gateways[1].listen)
	cmd := exec.Command(path, "--headless", "--no-sandbox", "--no-first-run", "--remote-debugging-pipe",
		"--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update",
		"--disable-sync", "--disable-extensions", "--disable-breakpad", "--disable-dev-shm-usage",
		// Background tabs send requests too.
		"--disable-background-timer-throttling", "--disable-backgrounding-occluded-windows", "--disable-renderer-backgrounding",
		"--disable-features=HttpsUpgrades,HttpsFirstBalancedModeAutoEnable,OptimizationHints,MediaRouter",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--user-data-dir="+filepath.Join(home, "data"),
		"--ignore-certificate-errors-spki-list="+base64.StdEncoding.EncodeToString(spki[:]),
		"--proxy-pac-url=data:application/x-ns-proxy-autoconfig;base64,"+base64.StdEncoding.EncodeToString(pac), "about:blank")
	cmd.Env = []string{"HOME=" + home, "TMPDIR=" + home, "PATH=" + os.Getenv("PATH")}
	cmd.ExtraFiles = []*os.File{b.childIn, b.childOut}
	b.start(p.t, cmd)
	return b
}

// handleEvent responds to login prompts and records network errors.
func (b *browser) handleEvent(m message) error {
	var event struct {
		RequestID, ErrorText string
		AuthChallenge        struct{ Source string }
	}
	if err := json.Unmarshal(m.Params, &event); err != nil {
		return fmt.Errorf("%s: %w", m.Method, err)
	}
	switch m.Method {
	case "Fetch.requestPaused":
		return b.notify(m.SessionID, "Fetch.continueRequest", object{"requestId": event.RequestID})
	case "Fetch.authRequired":
		login := object{"response": "CancelAuth"}
		if event.AuthChallenge.Source == "Proxy" {
			b.challenges.Add(1)
			if b.password != "" && !b.loginSent[event.RequestID] {
				login = object{"response": "ProvideCredentials", "username": clientName, "password": b.password}
				b.loginSent[event.RequestID] = true
			}
		}
		return b.notify(m.SessionID, "Fetch.continueWithAuth", object{"requestId": event.RequestID, "authChallengeResponse": login})
	case "Network.loadingFailed":
		b.networkErrors.Store(m.SessionID, event.ErrorText)
	}
	return nil
}

// openTab opens the origin's /page in a new tab, and returns the browser's navigation error.
func (b *browser) openTab(origin string) error {
	b.t.Helper()
	var tab struct{ TargetID, SessionID, ErrorText string }
	call := func(method string, params object) {
		systest.Must(b.t, b.call(b.t.Context(), tab.SessionID, method, params, &tab))
	}
	call("Target.createTarget", object{"url": "about:blank"})
	call("Target.attachToTarget", object{"targetId": tab.TargetID, "flatten": true})
	call("Fetch.enable", object{"handleAuthRequests": true})
	call("Network.enable", object{})
	call("Page.enable", object{})
	call("Page.navigate", object{"url": origin + "/page"})
	b.tabs[origin] = tab.SessionID
	if tab.ErrorText != "" {
		return errors.New(origin + ": " + tab.ErrorText)
	}
	return nil
}

// openPages loads a page with all its assets through each upstream, with and without TLS.
func (b *browser) openPages() {
	b.t.Helper()
	for _, upstream := range upstreams {
		for _, scheme := range schemes {
			systest.Must(b.t, b.openTab(scheme+"://"+upstream+".example"))
		}
	}
	for origin := range b.tabs {
		systest.Within(b.t, systest.Patience, func() error {
			var got string
			err := b.evaluate(b.t.Context(), origin, `[location.origin, document.readyState, window.loaded].join(" ")`, &got)
			if want := fmt.Sprint(origin, " complete ", pageAssets); err == nil && got != want {
				return fmt.Errorf("the page's state is %q, want %q", got, want)
			}
			return err
		})
	}
}

// evaluate runs a script in the origin's tab, awaits its promise and decodes the value.
func (b *browser) evaluate(ctx context.Context, origin, script string, value any) error {
	var got struct {
		Result           struct{ Value json.RawMessage }
		ExceptionDetails json.RawMessage
	}
	if err := b.call(ctx, b.tabs[origin], "Runtime.evaluate", object{"expression": script, "awaitPromise": true, "returnByValue": true}, &got); err != nil {
		return err
	}
	if got.ExceptionDetails != nil {
		return fmt.Errorf("script failed: %s", got.ExceptionDetails)
	}
	return json.Unmarshal(got.Result.Value, value)
}

func (*browser) name() string { return "Chromium" }

// send ignores the gateway, because the PAC file selects it.
func (b *browser) send(ctx context.Context, _ *url.URL, req request) response {
	var result fetchResult
	err := b.evaluate(ctx, req.origin(), fmt.Sprintf(`fetch(%q, {method: %q, body: %q || undefined, cache: "no-store"})
		.then(r => r.text().then(
			body => ({status: r.status, proxyStatus: r.headers.get("proxy-status"), body}),
			e => ({status: r.status, error: String(e)})))
		.catch(e => ({error: String(e)}))`, req.url(), req.method, req.body), &result)
	if cause, _ := b.networkErrors.LoadAndDelete(b.tabs[req.origin()]); result.Error != "" {
		err = fmt.Errorf("%s: %v", result.Error, cause)
	}
	if err != nil {
		return response{status: result.Status, err: err}
	}
	return result.response()
}
