package main

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// proxyLoad is one kind of traffic.
type proxyLoad struct {
	name    string
	command string // of the load generator, without the URL
	// visitors has the additional arguments of each generator that runs; nil = one without any.
	visitors [][]string
}

var (
	siteLoad   = proxyLoad{name: "a site of `dona setup`: HTTP/2 over TLS, returning visitors, rehearsal", command: "h2load --npn-list=h2 -c8 -m4 -D2"}
	plainLoads = []proxyLoad{
		{name: "HTTP/1.1, 64 connections", command: "wrk -t1 -c64 -d1s"},
		{name: "HTTP/1.1, 1,000 connections", command: "wrk -t1 -c1000 -d3s --timeout 10s"},
	}
	tlsLoads = []proxyLoad{
		{name: "HTTP/1.1 over TLS, 64 connections", command: "wrk -t1 -c64 -d2s"},
		{name: "HTTP/2 over TLS, 16 connections of 4 streams", command: "h2load --npn-list=h2 -c16 -m4 -D2"},
	}

	// The summaries of wrk and h2load.
	requestsDone   = regexp.MustCompile(`(\d+) (?:requests in|succeeded)`)
	requestsFailed = regexp.MustCompile(`Non-2xx|Socket errors|[1-9]\d* (?:failed|errored|timeout|[345]xx)`)
)

// browserHeaders are those of a desktop browser that follows a link, with an application's cookies.
var browserHeaders = []string{
	"accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8",
	"accept-encoding: gzip, deflate, br, zstd",
	"accept-language: en-US,en;q=0.9",
	"cookie: session=6f1d0c5b9a8e4f27b3c2d1e0f9a8b7c6; theme=dark",
	"priority: u=0, i",
	"referer: https://www.example.com/",
	`sec-ch-ua: "Chromium";v="140", "Not=A?Brand";v="24"`,
	"sec-ch-ua-mobile: ?0",
	`sec-ch-ua-platform: "Linux"`,
	"sec-fetch-dest: document",
	"sec-fetch-mode: navigate",
	"sec-fetch-site: same-origin",
	"sec-fetch-user: ?1",
	"upgrade-insecure-requests: 1",
	"user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36",
}

// returningVisitors loads a page of a sticky proxy until it has the cookie of a visitor of each
// variant. It returns the arguments with which h2load sends their later requests.
func returningVisitors(url string) (visitors [][]string, err error) {
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // the stage's own certificate
		DisableKeepAlives: true,
	}}
	cookies := map[string]string{} // by origin
	for range 100 {
		resp, err := client.Get(url)
		if err != nil {
			return nil, err
		}
		_ = resp.Body.Close()
		cookie, _, _ := strings.Cut(resp.Header.Get("Set-Cookie"), ";")
		cookies[resp.Header.Get(originHeader)] = cookie
	}
	if len(cookies) != 2 || slices.Contains(slices.Collect(maps.Values(cookies)), "") {
		return nil, fmt.Errorf("want a cookie for each of two origins, got %q", cookies)
	}
	for _, cookie := range cookies {
		args := []string{"-H", "cookie: " + cookie}
		for _, header := range browserHeaders {
			args = append(args, "-H", header)
		}
		visitors = append(visitors, args)
	}
	return visitors, nil
}

// cpuPerRequest runs the load and returns the proxy's CPU time per request in microseconds.
// Any failed request is an error.
func (l proxyLoad) cpuPerRequest(pid int, url string) (float64, error) {
	visitors := l.visitors
	if visitors == nil {
		visitors = [][]string{nil}
	}
	before, err := cpuOf(pid)
	if err != nil {
		return 0, err
	}
	counts := make([]float64, len(visitors))
	loadErr := spread(len(visitors), 0, func(i int) (err error) {
		counts[i], err = generateLoad(slices.Concat(strings.Fields(l.command), visitors[i], []string{url}))
		return err
	})
	after, err := cpuOf(pid)
	var requests float64
	for _, n := range counts {
		requests += n
	}
	return float64((after - before).Microseconds()) / requests, cmp.Or(loadErr, err)
}

func generateLoad(command []string) (requests float64, err error) {
	output, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	if match := requestsDone.FindSubmatch(output); err == nil && match != nil {
		requests, err = strconv.ParseFloat(string(match[1]), 64)
	}
	if requests == 0 || requestsFailed.Match(output) {
		return 0, errors.Join(err, fmt.Errorf("%s:\n%s", strings.Join(command, " "), output))
	}
	return requests, err
}
