package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/pooldemo"
)

const (
	// A client selects a sticky session with its proxy username.
	rotatingUser = "demo"
	sessionUser  = "demo-session-cart42"
)

type demo struct {
	out     io.Writer
	list    string                     // path of the proxy list
	proxies map[string]*pooldemo.Proxy // by name
	gateway string                     // the address that clients use as their proxy
}

func runDemo(ctx context.Context, dona string, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "egress-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	d := &demo{out: out, list: filepath.Join(dir, "proxies.txt"), proxies: map[string]*pooldemo.Proxy{}}
	for name, scheme := range map[string]string{"A": "http", "B": "http", "C": "socks5", "D": "socks5"} {
		if d.proxies[name], err = pooldemo.StartProxy(name, scheme); err != nil {
			return err
		}
		defer d.proxies[name].Close()
	}

	fmt.Fprintln(out, "1. Serve a list of three proxies")
	if err := d.writeList("A", "B", "C"); err != nil {
		return err
	}
	cmd := exec.Command(dona, "pool", "serve", "proxies.txt", "--interval", "1s",
		"--listen", "127.0.0.1:0", "--allow-private", "--check-target", pooldemo.Target, "--json")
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
	d.proxies[sticky].Close()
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
		list = fmt.Appendln(list, d.proxies[name].URL)
		fmt.Fprintf(d.out, "   %s  %s\n", name, d.proxies[name].URL)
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
		used, err := pooldemo.SendBatch(ctx, d.gateway, rotatingUser, d.proxies)
		if err == nil && pooldemo.IsRotation(used, want) {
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
	used, err := pooldemo.SendBatch(ctx, d.gateway, sessionUser, d.proxies)
	if err != nil {
		return "", err
	}
	if len(pooldemo.Distinct(used)) != 1 {
		return "", fmt.Errorf("the session used %v, want one proxy", used)
	}
	fmt.Fprintf(d.out, "   %d requests used %s, with the username %s\n", len(used), strings.Join(used, " "), sessionUser)
	return used[0], nil
}
