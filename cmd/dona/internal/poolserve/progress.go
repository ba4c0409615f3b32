package poolserve

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// progress prints the state of the list and its proxies whenever it changes.
type progress struct {
	setup   *Setup
	pool    controlplanev1.PoolAdminClient
	console *console

	source, rate, counts []string // as last printed
	ready, explained     bool
	changed              bool // show has printed something
}

// update fails if the first read of the list does.
func (p *progress) update(ctx context.Context) error {
	reply, _ := p.pool.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{}) // retried at the next poll
	if len(reply.GetUpstreams()) == 0 {
		return nil
	}
	u := reply.Upstreams[0]
	if problems := u.Source.GetProblems(); u.Source.GetReadAt() == nil && len(problems) > 0 {
		return errors.New(withFlagHint(strings.Join(problems, "; ")))
	}
	p.show(&p.source, render.Source(u)...)
	if len(u.ByState) == 0 {
		return nil
	}
	p.show(&p.rate, p.setup.checkRate(u.Source.GetAccepted()))
	available, excluded := u.ByState["AVAILABLE"]-u.Excluded[routingName], ""
	if n := u.Excluded[routingName]; n > 0 {
		excluded = fmt.Sprintf(", %d excluded by --check-url", n)
	}
	for _, site := range slices.Sorted(maps.Keys(u.DeniedBySite)) {
		excluded += fmt.Sprintf("; %d of the available not used for %s", u.DeniedBySite[site], render.Clean(site))
	}
	p.show(&p.counts, fmt.Sprintf("proxies: %d available, %d failing, %d being checked%s", available, u.ByState["SUSPECT"]+u.ByState["UNHEALTHY"], u.ByState["NEW"], excluded))
	switch {
	case p.ready:
	case available > u.UnownedAvailable && p.console.addresses().Listen != "":
		p.ready = true
		return p.console.ready()
	case available == 0 && !p.explained:
		p.explain(ctx)
	}
	return nil
}

// checkRate describes the traffic that the checks of healthy proxies cause, which vendors may bill.
func (s *Setup) checkRate(proxies uint32) string {
	levels := len(s.config.Routings[0].Targets)
	if s.config.Upstreams[0].Check.Basic {
		levels++
	}
	rate := float64(levels) * float64(proxies) / s.checkInterval.Seconds()
	return fmt.Sprintf("checks: about %.2f a second (%.0f a day); to send fewer, raise --check-interval", rate, rate*24*60*60)
}

// explain shows a failed check. When every check fails, no proxy changes state at first.
func (p *progress) explain(ctx context.Context) {
	page, _ := p.pool.ListProxies(ctx, &controlplanev1.ListProxiesRequest{})
	for _, s := range page.GetProxies() {
		if s.LastError != "" {
			p.console.print(fmt.Sprintf("no proxy has passed a check yet; %s port %d: %s%s", s.Proxy.GetHost(), s.Proxy.GetPort(), s.LastError, checkHint(s.LastError, s.Proxy.GetProtocol())))
			p.explained = true
			return
		}
	}
}

// checkHint names the flags that can help with a failed check, by its error class.
func checkHint(failure string, protocol controlplanev1.Proxy_Protocol) string {
	_, class, _ := strings.Cut(failure, "(")
	class, _, _ = strings.Cut(class, ")")
	switch {
	case strings.HasSuffix(class, "status") && strings.Contains(failure, " 429"):
		return "; the vendor or the site limits requests, so lower --concurrency"
	case strings.Contains(failure, "target returned 403"):
		return "; check --check-url; if the site denies unknown clients, use --check-user-agent"
	case protocol == controlplanev1.Proxy_PROTOCOL_HTTPS && !strings.HasPrefix(class, "proxy ") &&
		strings.Contains(failure, "proxy handshake") && !strings.Contains(failure, "certificate"):
		return "; https:// means TLS to the proxy itself; if it is a plain proxy that supports HTTPS sites, list it as http://"
	}
	return map[string]string{
		"timeout":       "; for slow proxies, raise --proxy-timeout; if the vendor queues connections, lower --concurrency",
		"proxy auth":    "; check the credentials in the list, or use --proxy-auth",
		"proxy status":  "; if the proxy denies this tunnel, use --check-target or --check-url",
		"tls":           "; if an HTTPS proxy has a private CA, use --proxy-ca",
		"protocol":      "; check the proxy's scheme and port",
		"target status": "; check --check-url and --check-body; a 401 may also mean wrong credentials for the proxy (--proxy-auth)",
		"policy":        "; for loopback addresses, use --allow-private",
	}[class]
}

func (p *progress) show(last *[]string, lines ...string) {
	if !slices.Equal(*last, lines) {
		*last, p.changed = lines, true
		for _, line := range lines {
			p.console.print(withFlagHint(line))
		}
	}
}

// withFlagHint adds the flag for a configuration key that a message recommends.
func withFlagHint(message string) string {
	switch {
	case strings.Contains(message, "allowAddresses") && strings.Contains(message, "loopback"):
		return message + "; with this command, use --allow-private"
	case strings.Contains(message, "source.template"):
		return strings.NewReplacer("source.template (--template)", "--template", "source.template", "--template").Replace(message)
	case strings.Contains(message, "proxies per upstream;"):
		limit, _, _ := strings.Cut(message, " per upstream;")
		return limit + `; select the working ones with "dona pool check"`
	case strings.Contains(message, "source.headers"):
		return strings.ReplaceAll(message, "source.headers", "--header")
	case strings.Contains(message, "source."):
		return message + "; with this command, use --source"
	}
	return message
}
