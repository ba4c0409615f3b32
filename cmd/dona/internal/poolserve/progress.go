package poolserve

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// progress prints the state of the list and its proxies whenever it changes.
type progress struct {
	pool    controlplanev1.PoolAdminClient
	console *console

	source, counts   []string // as last printed
	ready, explained bool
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
	available, excluded := u.ByState["AVAILABLE"]-u.Excluded[routingName], ""
	if n := u.Excluded[routingName]; n > 0 {
		excluded = fmt.Sprintf(", %d excluded by --check-url", n)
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

// explain shows a failed check. When every check fails, no proxy changes state at first.
func (p *progress) explain(ctx context.Context) {
	page, _ := p.pool.ListProxies(ctx, &controlplanev1.ListProxiesRequest{})
	for _, s := range page.GetProxies() {
		if s.LastError != "" {
			p.console.print(fmt.Sprintf("no proxy has passed a check yet; %s port %d: %s%s", s.Proxy.GetHost(), s.Proxy.GetPort(), s.LastError, checkHint(s.LastError)))
			p.explained = true
			return
		}
	}
}

// checkHint names the flags that can help with a failed check, by its error class.
func checkHint(failure string) string {
	_, class, _ := strings.Cut(failure, "(")
	class, _, _ = strings.Cut(class, ")")
	return map[string]string{
		"timeout":       "; for slow proxies, raise --proxy-timeout",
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
		*last = lines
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
		return strings.ReplaceAll(message, "source.template", "--template")
	case strings.Contains(message, "source.headers"):
		return strings.ReplaceAll(message, "source.headers", "--header")
	case strings.Contains(message, "source."):
		return message + "; with this command, use --source"
	}
	return message
}
