package poolserve

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"
)

// changesPerMinute keeps a list with many dead proxies from flooding the terminal.
const changesPerMinute = 20

// console filters the logs of the host and the gateway, and learns their addresses from them.
type console struct {
	mu        sync.Mutex
	out       Output
	endpoints Endpoints

	minute  time.Time // start of the current minute
	changes int       // state changes in it
}

func (c *console) print(line string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.Progress(line)
}

func (c *console) addresses() Endpoints {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.endpoints
}

func (c *console) ready() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Ready(c.endpoints)
}

func (c *console) hostLine(line string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var entry map[string]any
	switch err := json.Unmarshal([]byte(line), &entry); {
	case err != nil:
		c.out.Progress(line)
	case entry["@message"] == "serving" && entry["grpc"] != nil:
		c.endpoints.Host = fmt.Sprint(entry["grpc"])
	case entry["@message"] == "proxy state changed":
		c.stateChange(strings.TrimSuffix(fmt.Sprintf("%v (%v) is %v: %v", entry["address"], entry["proxy"], entry["to"], cmp.Or[any](entry["reason"], "")), ": "))
	case entry["@message"] == "proxy exclusions changed":
		c.stateChange(fmt.Sprintf("%v (%v) is %v", entry["address"], entry["proxy"], entry["reason"]))
	case entry["@message"] == "health check alarm raised":
		c.out.Progress(fmt.Sprintf("warning: checks of %v: %v", entry["scope"], entry["alarm"]))
	case entry["@message"] == "health check alarm cleared":
		c.out.Progress(fmt.Sprintf("checks of %v have recovered", entry["scope"]))
	case entry["@level"] == "error":
		c.out.Progress("host: " + line)
	}
}

// stateChange requires c.mu.
func (c *console) stateChange(line string) {
	if time.Since(c.minute) >= time.Minute {
		c.minute, c.changes = time.Now(), 0
	}
	if c.changes++; c.changes <= changesPerMinute {
		c.out.Progress(line)
	} else if c.changes == changesPerMinute+1 {
		c.out.Progress(`further state changes in this minute are not shown; see "dona pool proxies"`)
	}
}

func (c *console) gatewayLine(line string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, entry, isLog := strings.Cut(line, " level=")
	switch {
	case strings.HasPrefix(line, "{"):
		_, _ = fmt.Fprintln(c.out.AccessLog, line)
	case !isLog:
		c.out.Progress(line)
	case strings.HasPrefix(entry, "INFO msg=listening "):
		for field := range strings.FieldsSeq(entry) {
			switch key, value, _ := strings.Cut(field, "="); key {
			case "clients":
				c.endpoints.Listen = value
			case "socks":
				c.endpoints.SOCKSListen = strings.Trim(value, `"`)
			}
		}
	case strings.HasSuffix(entry, " scope=site"): // a crawl can be banned by any number of sites
		c.stateChange("gateway: " + entry)
	case !strings.HasPrefix(entry, "INFO"), strings.HasPrefix(entry, `INFO msg="TLS certificate reloaded"`):
		c.out.Progress("gateway: " + entry)
	}
}

// lineWriter splits a process's output into lines.
type lineWriter struct {
	onLine  func(string)
	partial []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.partial = append(w.partial, p...)
	for {
		line, rest, complete := bytes.Cut(w.partial, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		w.onLine(string(line))
		w.partial = rest
	}
}

func (w *lineWriter) Close() error {
	if len(w.partial) > 0 {
		w.onLine(string(w.partial))
	}
	return nil
}
