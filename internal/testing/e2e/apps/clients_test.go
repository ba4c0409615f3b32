//go:build linux

package apps

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// A client does something on the site, and returns an error if the visitor would see a fault.
type client func(*visitor) error

// all stops at the first error.
func all(clients ...client) client {
	return func(v *visitor) error {
		for _, c := range clients {
			if err := c(v); err != nil {
				return err
			}
		}
		return nil
	}
}

// command runs a bash script in an empty home directory, with the site's URL in SITE.
func command(script string) client {
	return func(v *visitor) error {
		home, err := os.MkdirTemp(v.site.Path(v.site.name), "visit")
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(v.site.t.Context(), systest.Patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", script)
		cmd.Dir = home
		cmd.WaitDelay = time.Second
		cmd.Env = []string{
			"PATH=" + programDirs(v.site.tools) + os.Getenv("PATH"),
			"HOME=" + home,
			"SITE=" + v.url(""),
			"http_proxy=" + v.proxy,
			"npm_config_audit=false",
			"npm_config_update_notifier=false",
		}
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%.400s", script, err, output)
		}
		return nil
	}
}

// open loads a page in Chromium, which must then show an element.
func open(path, selector string) client {
	return inBrowser(path, browserStep{Action: "open", Selector: selector})
}

// logIn submits the login form to which a page redirects.
func logIn(path, selector, user string) client {
	return inBrowser(path, browserStep{Action: "logIn", Selector: selector, User: user, Password: password})
}

// submit sends a page's form in Chromium, once the page shows an element.
func submit(path, selector string) client {
	return inBrowser(path, browserStep{Action: "submit", Selector: selector})
}

// call fetches JSON in Chromium from a page of another origin. With a body, it is a POST.
func call(path, body string) client {
	return inBrowser(path, browserStep{Action: "call", Body: body})
}

// A browserStep is a request to testdata/browser.mjs.
type browserStep struct {
	Action   string `json:"action"`
	Proxy    string `json:"proxy"`
	URL      string `json:"url"`
	Selector string `json:"selector"`
	Body     string `json:"body"`
	User     string `json:"user"`
	Password string `json:"password"`
}

func inBrowser(path string, template browserStep) client {
	return func(v *visitor) error {
		step := template
		step.Proxy = v.proxy
		step.URL = v.url(path)
		body, err := json.Marshal(step)
		if err != nil {
			return err
		}
		// Node.js could close an idle connection while it is reused.
		transport := &http.Transport{DisableKeepAlives: true}
		browser := http.Client{Transport: transport, Timeout: 2 * systest.Patience}
		response, err := browser.Post(v.site.browser, "application/json", bytes.NewReader(body))
		if err != nil {
			return err
		}
		message, err := io.ReadAll(response.Body)
		if response.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s %s: %s", step.Action, path, message)
		}
		return errors.Join(err, response.Body.Close())
	}
}

// startBrowser returns the URL that accepts browser steps.
func startBrowser(t *testing.T, system *systest.System) string {
	script, err := filepath.Abs("testdata/browser.mjs")
	systest.Must(t, err)
	address := system.Address()
	_, port, err := net.SplitHostPort(address)
	systest.Must(t, err)
	browser := system.Start("browser", []string{"HOME=" + system.Path()},
		systest.Tool(t, "node"), script, install(t, puppeteer), systest.Tool(t, "chromium-headless-shell"), port)
	browser.WaitForOutput("listening")
	return "http://" + address
}
