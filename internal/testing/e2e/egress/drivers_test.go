package egress

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// client sends requests through a gateway, without retries. It is safe for concurrent use.
type client interface {
	name() string
	send(ctx context.Context, gateway *url.URL, req request) response
}

// startClients returns the clients that are installed. With EGRESS_CLIENTS=all, a missing
// one fails the test.
func (p *pool) startClients() []client {
	installed := func(name string, err error) bool {
		if err != nil && os.Getenv("EGRESS_CLIENTS") == "all" {
			p.t.Fatalf("%s is required: %v", name, err)
		} else if err != nil {
			p.t.Logf("missing tool: %s (%v)", name, err)
		}
		return err == nil
	}
	clients := []client{p.newGoClient()}
	if _, err := exec.LookPath("curl"); installed("curl", err) {
		clients = append(clients, curlClient{p})
	}
	if _, err := exec.LookPath("git"); installed("git", err) {
		clients = append(clients, p.newGitClient())
	}
	if installed("npm", installUndici()) {
		clients = append(clients, p.startNode())
	}
	if path, err := findBrowser(); installed("chromium", err) {
		b := p.startBrowser(path, clientPassword)
		b.openPages()
		clients = append(clients, b)
	}
	return clients
}

// goClient uses net/http.
type goClient struct{ *http.Transport }

// gatewayKey is the context key for a request's proxy URL.
type gatewayKey struct{}

// tunnelError is a response to CONNECT other than 200.
type tunnelError struct{ *http.Response }

func (e tunnelError) Error() string { return "CONNECT returned " + e.Status }

func (p *pool) newGoClient() goClient {
	roots := x509.NewCertPool()
	roots.AddCert(p.siteCert.Leaf)
	c := goClient{&http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots},
		Proxy:           func(r *http.Request) (*url.URL, error) { return r.Context().Value(gatewayKey{}).(*url.URL), nil },
		OnProxyConnectResponse: func(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
			if resp.StatusCode != http.StatusOK {
				return tunnelError{resp}
			}
			return nil
		},
	}}
	p.t.Cleanup(c.CloseIdleConnections)
	return c
}

func (goClient) name() string { return "Go" }

func (c goClient) open(ctx context.Context, gateway *url.URL, req request) (*http.Response, error) {
	r, err := http.NewRequestWithContext(context.WithValue(ctx, gatewayKey{}, gateway), req.method, req.url(), strings.NewReader(req.body))
	if err != nil {
		return nil, err
	}
	return c.RoundTrip(r)
}

func (c goClient) send(ctx context.Context, gateway *url.URL, req request) response {
	resp, err := c.open(ctx, gateway, req)
	if tunnel, ok := errors.AsType[tunnelError](err); ok {
		return response{status: tunnel.StatusCode, proxyStatus: tunnel.Header.Get("Proxy-Status"), err: err}
	} else if err != nil {
		return response{err: err, unreachable: errors.Is(err, syscall.ECONNREFUSED)}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return response{status: resp.StatusCode, proxyStatus: resp.Header.Get("Proxy-Status"), body: string(body), err: err}
}

// runClient runs a program without the user's settings, such as NO_PROXY. An error includes stderr.
func (p *pool) runClient(ctx context.Context, stdin, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"HOME=" + p.Path(), "PATH=" + os.Getenv("PATH"), "LC_ALL=C", "GIT_CONFIG_NOSYSTEM=1", "GIT_TERMINAL_PROMPT=0"}
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = p.Path(), strings.NewReader(stdin), &stderr, systest.Patience
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", program, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), err
}

// These match the HTTP status in a client's output.
var (
	curlStatus = regexp.MustCompile(`^HTTP/1\.. (\d{3})`)
	gitStatus  = regexp.MustCompile(`(?:response |returned error: |code = |HTTP )(\d{3})`)
	nodeStatus = regexp.MustCompile(`Proxy (?:response|Authentication Required) \((\d{3})\)`)
)

// findStatus returns 0 if the pattern does not match.
func findStatus(pattern *regexp.Regexp, text string) int {
	if m := pattern.FindStringSubmatch(text); m != nil {
		if status, err := strconv.Atoi(m[1]); err == nil {
			return status
		}
	}
	return 0
}

type curlClient struct{ *pool }

func (curlClient) name() string { return "curl" }

func (c curlClient) send(ctx context.Context, gateway *url.URL, req request) (r response) {
	args := []string{"-sS", "-i", "-m", "30", "--cacert", c.siteCert.file, "--proxy-cacert", c.siteCert.file, "-x", gateway.String(), "-X", req.method, req.url()}
	if req.body != "" {
		args = append(args, "--data-binary", "@-", "-H", "Content-Type: text/plain")
	}
	password, login := gateway.User.Password()
	if login {
		args = append(args, "--proxy-anyauth") // sends the login only after a 407
	}
	r.body, r.err = c.runClient(ctx, req.body, "curl", args...)
	// The output has the headers of every response, including those to CONNECT, and the last body.
	for curlStatus.MatchString(r.body) {
		r.status = findStatus(curlStatus, r.body)
		_, fields, _ := strings.Cut(r.body, "\r\n")
		header, err := textproto.NewReader(bufio.NewReader(strings.NewReader(fields))).ReadMIMEHeader()
		r.proxyStatus, r.err = header.Get("Proxy-Status"), errors.Join(r.err, err)
		_, r.body, _ = strings.Cut(r.body, "\r\n\r\n")
	}
	if exit, ok := errors.AsType[*exec.ExitError](r.err); ok {
		const couldNotConnect = 7
		r.unreachable = exit.ExitCode() == couldNotConnect
		if r.status == http.StatusOK || r.status == http.StatusProxyAuthRequired && password == clientPassword {
			r.status, r.proxyStatus = 0, "" // these belong to the CONNECT or the challenge before the failure
		}
	}
	return r
}

// gitClient lists a repository's branches, which is a GET and a POST through one tunnel.
type gitClient struct {
	*pool
	commit string // the initial commit of each repository
}

var gitFile = strings.Repeat("content\n", 10_000)

// newGitClient also creates a repository for each upstream, which the sites serve.
func (p *pool) newGitClient() gitClient {
	c := gitClient{pool: p}
	p.Write(".gitconfig", "[user]\nname = a\nemail = a@example.com\n[protocol]\nversion = 2\n[http]\nsslCAInfo = "+p.siteCert.file+"\n")
	c.git("init", "-b", "main", "seed")
	c.commit = c.commitFile("seed", gitFile)
	for _, upstream := range upstreams {
		c.git("clone", "--bare", "seed", "git/"+upstream+".git")
	}
	return c
}

func (c gitClient) git(args ...string) string {
	c.t.Helper()
	out, err := c.runClient(c.t.Context(), "", "git", args...)
	systest.Must(c.t, err)
	return strings.TrimSpace(out)
}

// commitFile commits new content for DIR/file and returns the commit ID.
func (c gitClient) commitFile(dir, content string) string {
	c.git("-C", dir, "add", c.Write(dir+"/file", content))
	c.git("-C", dir, "commit", "-m", "Write the file")
	return c.git("-C", dir, "rev-parse", "HEAD")
}

func (gitClient) name() string { return "git" }

var gitUnreachable = regexp.MustCompile(`Failed to connect to 127\.0\.0\.1|Couldn't connect to server`)

func (c gitClient) send(ctx context.Context, gateway *url.URL, req request) response {
	out, err := c.runClient(ctx, "", "git", "-c", "http.proxy="+gateway.String(), "ls-remote", req.url(), "refs/heads/main")
	if err != nil {
		return response{status: findStatus(gitStatus, err.Error()), err: err, unreachable: gitUnreachable.MatchString(err.Error())}
	}
	return response{status: http.StatusOK, body: out}
}

// nodeClient is a Node.js process that uses fetch with undici's proxy agent.
type nodeClient struct{ *rpcConn }

const nodeDir = "testdata/node"

var installUndici = sync.OnceValue(func() error {
	if _, err := exec.LookPath("node"); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(nodeDir, "node_modules/undici/package.json")); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), systest.Patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, "npm", "install", "--no-fund", "--no-audit", "--no-package-lock", "--loglevel=error", "--prefix", nodeDir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("npm install: %w: %.200s", err, out)
	}
	return nil
})

func (p *pool) startNode() nodeClient {
	c := nodeClient{newRPCConn(p.t, '\n')}
	cmd := exec.Command("node", "fetch.js", p.siteCert.file)
	cmd.Dir, cmd.Env = nodeDir, []string{"HOME=" + p.Path(), "PATH=" + os.Getenv("PATH")}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.childIn, c.childOut, p.t.Output()
	c.start(p.t, cmd)
	return c
}

func (nodeClient) name() string { return "Node" }

func (c nodeClient) send(ctx context.Context, gateway *url.URL, req request) response {
	var result fetchResult
	if err := c.call(ctx, "", "fetch", object{"proxy": gateway.String(), "method": req.method, "url": req.url(), "body": req.body}, &result); err != nil {
		return response{err: err}
	}
	if e := result.Error; e != "" {
		return response{status: cmp.Or(result.Status, findStatus(nodeStatus, e)), err: errors.New(e), unreachable: strings.Contains(e, "ECONNREFUSED")}
	}
	return result.response()
}

// fetchResult is the outcome of fetch in Node.js or the browser.
type fetchResult struct {
	Status                   int
	ProxyStatus, Body, Error string
}

func (r fetchResult) response() response {
	return response{status: r.Status, proxyStatus: r.ProxyStatus, body: r.Body}
}
