package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/backoff"
)

const (
	batchSize = 12 // requests per step

	// A client selects a sticky session with its proxy username.
	rotatingUser = "demo"
	sessionUser  = "demo-session-cart42"
)

type demo struct {
	out     io.Writer
	list    string            // path of the proxy list
	proxies map[string]*proxy // by name
	gateway string            // the address that clients use as their proxy
}

func runDemo(ctx context.Context, dona string, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "egress-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	d := &demo{out: out, list: filepath.Join(dir, "proxies.txt"), proxies: map[string]*proxy{}}
	for name, scheme := range map[string]string{"A": "http", "B": "http", "C": "socks5", "D": "socks5"} {
		if d.proxies[name], err = startProxy(name, scheme); err != nil {
			return err
		}
		defer d.proxies[name].close()
	}

	fmt.Fprintln(out, "1. Serve a list of three proxies")
	if err := d.writeList("A", "B", "C"); err != nil {
		return err
	}
	cmd := exec.Command(dona, "pool", "serve", "proxies.txt", "--sessions", "--ban-scope", "site", "--interval", "1s",
		"--listen", "127.0.0.1:0", "--allow-private", "--check-target", target, "--json")
	cmd.Dir = dir
	fmt.Fprintln(out, "   $ dona", strings.Join(cmd.Args[1:], " "))
	return withPool(ctx, cmd, func(gateway string) error {
		d.gateway = gateway
		fmt.Fprintln(out, "   The pool is ready at http://"+gateway)
		return d.steps(ctx)
	})
}

func (d *demo) steps(ctx context.Context) error {
	fmt.Fprintln(d.out, "\n2. Requests rotate through the proxies")
	if err := d.awaitRotation(ctx, "A", "B", "C"); err != nil {
		return err
	}

	fmt.Fprintln(d.out, "\n3. A sticky session keeps one proxy")
	sticky, err := d.expectSession(ctx)
	if err != nil {
		return err
	}

	fmt.Fprintf(d.out, "\n4. Proxy %s dies: the session moves, and no request fails\n", sticky)
	d.proxies[sticky].close()
	alive := slices.DeleteFunc([]string{"A", "B", "C"}, func(name string) bool { return name == sticky })
	if _, err := d.expectSession(ctx); err != nil {
		return err
	}
	if err := d.awaitRotation(ctx, alive...); err != nil {
		return err
	}

	fmt.Fprintf(d.out, "\n5. Edit the list while the pool runs: remove %s and %s, and add D\n", sticky, alive[0])
	if err := d.writeList(alive[1], "D"); err != nil {
		return err
	}
	return d.awaitRotation(ctx, alive[1], "D")
}

// writeList replaces the list atomically, so that the pool never reads half of it.
func (d *demo) writeList(names ...string) error {
	var list []byte
	for _, name := range names {
		list = fmt.Appendln(list, d.proxies[name].url)
		fmt.Fprintf(d.out, "   %s  %s\n", name, d.proxies[name].url)
	}
	if err := os.WriteFile(d.list+".new", list, 0o600); err != nil {
		return err
	}
	return os.Rename(d.list+".new", d.list)
}

// awaitRotation sends requests until they rotate through the given proxies, because a new proxy
// must first pass a health check. No request may fail meanwhile. The names must be sorted.
func (d *demo) awaitRotation(ctx context.Context, want ...string) error {
	for {
		used, err := d.sendBatch(ctx, rotatingUser)
		if err == nil && isRotation(used, want) {
			fmt.Fprintf(d.out, "   %d requests used %s\n", len(used), strings.Join(used, " "))
			return nil
		}
		if err == nil {
			err = backoff.Sleep(ctx, 100*time.Millisecond)
		}
		if err != nil {
			return fmt.Errorf("requests used %v, want a rotation through %v: %w", used, want, err)
		}
	}
}

// expectSession checks that the session's requests all use one proxy, and returns its name.
func (d *demo) expectSession(ctx context.Context) (string, error) {
	used, err := d.sendBatch(ctx, sessionUser)
	if err != nil {
		return "", err
	}
	if len(distinct(used)) != 1 {
		return "", fmt.Errorf("the session used %v, want one proxy", used)
	}
	fmt.Fprintf(d.out, "   %d requests used %s, with the username %s\n", len(used), strings.Join(used, " "), sessionUser)
	return used[0], nil
}

// sendBatch requests the target through the gateway, and returns the proxy that each request
// used. The client never retries.
func (d *demo) sendBatch(ctx context.Context, user string) (used []string, err error) {
	gateway := &url.URL{Scheme: "http", User: url.UserPassword(user, "any"), Host: d.gateway}
	client := &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(gateway), DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+target, nil)
	if err != nil {
		return nil, err
	}
	for range batchSize {
		resp, err := client.Do(req)
		if err != nil {
			return used, err
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil {
			return used, err
		}
		if resp.StatusCode != http.StatusOK || d.proxies[string(body)] == nil {
			return used, fmt.Errorf("unexpected response %s: %q", resp.Status, body)
		}
		used = append(used, string(body))
	}
	return used, nil
}

// isRotation reports whether used repeats one cycle through the wanted proxies.
func isRotation(used, want []string) bool {
	cycle := used[:len(want)]
	return slices.Equal(distinct(cycle), want) && slices.Equal(used, slices.Repeat(cycle, len(used)/len(cycle)))
}

func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
