package poolcmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	proxyPage    = 500 // proxies per request
	defaultLimit = 1_000
	maxLimit     = 100_000
)

// parseUpTo stores a decimal integer of at most limit in *into, and reports whether text is
// one.
func parseUpTo(text string, limit uint32, into *uint32) bool {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || uint32(n) > limit {
		return false
	}
	*into = uint32(n)
	return true
}

func proxiesCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.ListProxiesRequest{}
	var limit uint32
	cmd := &cobra.Command{
		Use:     "proxies",
		Short:   "List proxies: state, owner, uses",
		Example: "  dona pool proxies --upstream acme --state unhealthy",
		Args:    cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if limit == 0 || limit > maxLimit {
				return cliapp.Usagef("--limit must be between 1 and %[2]d, got %[1]d", limit, maxLimit)
			}
			if err := limits.OptionalName(request.Upstream); err != nil {
				return cliapp.Usagef("--upstream %v", err)
			}
			request.State = strings.ToUpper(request.State)
			if n, ok := controlplanev1.ProxyStatus_State_value["STATE_"+request.State]; request.State != "" && (!ok || n == 0) {
				return cliapp.Usagef("--state must be new, available, suspect, unhealthy, disabled, extracted or expired, got %s", limits.Quote(request.State))
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				all, err := listProxies(c, request, int(limit))
				if err != nil {
					return err
				}
				return a.Print(all, func() []string {
					if len(all.GetProxies()) == 0 {
						return []string{"no matching proxies"}
					}
					lines := a.Style().Proxies(all.GetProxies())
					if all.GetNextPageToken() != "" {
						lines = append(lines, fmt.Sprintf("showing the first %d; increase --limit to see more", limit))
					}
					return lines
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Upstream, "upstream", "", "filter by upstream")
	fl.StringVar(&request.State, "state", "", "filter by state: new, available, suspect, unhealthy, disabled, extracted, expired")
	fl.Uint32Var(&limit, "limit", defaultLimit, "maximum number of proxies to list")
	return cmd
}

// listProxies reads pages until there are limit proxies, or no more. A source refresh moves
// proxies to later pages, so repeats are dropped, and their number is limited.
func listProxies(c *cliapp.Conn, request *controlplanev1.ListProxiesRequest, limit int) (*controlplanev1.ListProxiesResponse, error) {
	all := &controlplanev1.ListProxiesResponse{}
	seen, repeats := map[string]bool{}, 0
	for {
		request.PageSize = uint32(min(proxyPage, limit-len(all.Proxies)))
		page, err := cliapp.Call(c, "proxies", c.Pool.ListProxies, request)
		if err != nil {
			return nil, err
		}
		for _, p := range page.GetProxies() {
			if id := p.GetProxy().GetProxyId(); seen[id] {
				repeats++
			} else {
				seen[id], all.Proxies = true, append(all.Proxies, p)
			}
		}
		all.NextPageToken = page.GetNextPageToken()
		if all.NextPageToken == "" || len(all.Proxies) >= limit {
			return all, nil
		}
		if all.NextPageToken == request.PageToken {
			return nil, cliapp.Failf("INTERNAL", "proxies: the host keeps returning the same page")
		}
		if repeats > 10*maxLimit {
			return nil, cliapp.Failf("UNAVAILABLE", "proxies: sources are refreshed faster than they can be listed; filter with --upstream or --state")
		}
		request.PageToken = all.NextPageToken
	}
}

func workersCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "workers",
		Short: "List workers: session, snapshot, assigned proxies",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "workers", c.Pool.ListWorkers, &controlplanev1.ListWorkersRequest{}, func(reply *controlplanev1.ListWorkersResponse) []string {
				if len(reply.GetWorkers()) == 0 {
					return []string{"no workers"}
				}
				return a.Style().Workers(reply.GetWorkers(), time.Now())
			})
		}),
	}
}

func availabilityCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "availability",
		Short: "Show proxy counts by upstream and state, and source problems",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "availability", c.Pool.GetAvailability, &controlplanev1.GetAvailabilityRequest{}, func(reply *controlplanev1.GetAvailabilityResponse) []string {
				return cliapp.ListOr(reply.GetUpstreams(), a.Style().Availability, "no upstreams")
			})
		}),
	}
}

// proxyArg accepts an ID, or an address, which has a port.
func proxyArg(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || !strings.Contains(args[0], ":") {
		return cliapp.Args("PROXY")(cmd, args)
	}
	if _, err := proxylist.ParseLine(args[0], false); err != nil {
		return cliapp.Usagef("PROXY must be an ID or [scheme://]host:port, without credentials")
	}
	return nil
}

// proxyID resolves [scheme://]host:port to the only proxy with that address.
func proxyID(c *cliapp.Conn, arg string) (string, error) {
	want, err := proxylist.ParseLine(arg, false)
	if err != nil {
		return arg, nil //nolint:nilerr // it is not an address, so it is an ID
	}
	all, err := listProxies(c, &controlplanev1.ListProxiesRequest{Query: want.Address()}, maxLimit)
	var ids []string
	for _, s := range all.GetProxies() {
		if p := s.GetProxy(); p.GetHost() == want.Host && p.GetPort() == uint32(want.Port) && cmp.Or(want.Protocol, p.Protocol) == p.Protocol {
			ids = append(ids, p.ProxyId)
		}
	}
	switch {
	case err != nil:
		return "", err
	case len(ids) == 0:
		return "", cliapp.Failf("NOT_FOUND", "proxy %s not found", want)
	case len(ids) > 1:
		return "", cliapp.Usagef("%d proxies have the address %s; specify an ID, such as %s", len(ids), want, strings.Join(ids[:2], " or "))
	}
	return ids[0], nil
}

func drainCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.BeginDrainRequest{}
	cmd := &cobra.Command{
		Use:   "drain PROXY",
		Short: "Release a proxy from its worker once it is idle",
		Long:  `The command returns immediately; run it again to see the progress.`,
		Args:  proxyArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) (err error) {
				if request.ProxyId, err = proxyID(c, args[0]); err != nil {
					return err
				}
				return cliapp.CallAndPrint(c, "drain of "+args[0], c.Pool.BeginDrain, request, func(ticket *controlplanev1.DrainTicket) []string {
					return []string{render.DrainLine(ticket)}
				})
			})
		},
	}
	cliapp.ReasonFlag(cmd, &request.Reason)
	return cmd
}

// importTimeout is the default --timeout of an import, equal to the host's own limit.
const importTimeout = time.Minute

func importCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.ImportProxiesRequest{}
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:     "import UPSTREAM LIST",
		Short:   "Import a proxy list into an upstream",
		Example: "  dona pool import acme proxies.txt --ttl 6h",
		Long: `LIST is a file of up to 1 MiB, or "-" for stdin. Proxies that already exist have their
expiry extended. Each line is [scheme://]host:port; credentials come from the upstream's
secretRef. Invalid lines are reported by line number and skipped. The exit code is 1 if no
line was imported. A line with credentials rejects the whole list; use a file source or
"dona pool serve" for it.`,
		Args: cliapp.Args("UPSTREAM", "LIST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			raw, err := a.ReadUnchecked(args[1], cliapp.MaxInput)
			if err != nil {
				return cliapp.Configf("%v", err)
			}
			// Protobuf strings must be UTF-8. The host rejects each line with a replacement character.
			request.Upstream, request.List = args[0], strings.ToValidUTF8(string(raw), "\ufffd")
			if cmd.Flags().Changed("ttl") {
				if ttl < time.Second {
					return cliapp.Usagef("--ttl must be at least 1s, got %s", ttl)
				}
				request.Ttl = durationpb.New(ttl)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				c.SetDefaultTimeout(cmd, importTimeout)
				reply, err := cliapp.Call(c, "import into "+args[0], c.Pool.ImportProxies, request)
				if err != nil {
					return err
				}
				if err := a.Print(reply, func() []string { return render.Import(reply) }); err != nil {
					return err
				}
				if n := reply.GetRejectedTotal(); n > 0 && reply.GetAdded()+reply.GetRefreshed() == 0 {
					return a.FailAfterResultf("INVALID_ARGUMENT", "imported 0 of %d lines", n)
				}
				return nil
			})
		},
	}
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "proxy lifetime, which must exceed allocation.safetyMargin; 0 uses the upstream's")
	return cmd
}

// protocols maps the values of --protocol.
var protocols = map[string]controlplanev1.Proxy_Protocol{
	"": controlplanev1.Proxy_PROTOCOL_UNSPECIFIED, "http": controlplanev1.Proxy_PROTOCOL_HTTP,
	"https": controlplanev1.Proxy_PROTOCOL_HTTPS, "socks5": controlplanev1.Proxy_PROTOCOL_SOCKS5,
	"socks4": controlplanev1.Proxy_PROTOCOL_SOCKS4, "socks4a": controlplanev1.Proxy_PROTOCOL_SOCKS4A,
}

func extractCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.ExtractRequest{}
	var labels []string
	var protocol string
	var remaining time.Duration
	cmd := &cobra.Command{
		Use:     "extract --upstream U|--routing R",
		Short:   "Remove proxies from the pool and print them with credentials",
		Example: "  dona pool extract --upstream acme --count 2 --min-remaining 10m",
		Long: `The proxies are yours alone until they expire. This cannot be undone. --key makes retries
safe: the same key returns the same result for 24 hours. Without --key, a key is generated
and included in errors. If no proxy is free, the command waits up to --timeout (30s) for
gateways to release some.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if (request.Upstream == "") == (request.Routing == "") {
				return cliapp.Usagef("specify exactly one of --upstream and --routing")
			}
			p, ok := protocols[protocol]
			if !ok {
				return cliapp.Usagef("--protocol must be http, https, socks5, socks4 or socks4a, got %s", limits.Quote(protocol))
			}
			request.Protocol = p
			if request.Count == 0 || request.Count > 100 {
				return cliapp.Usagef("--count must be between 1 and 100, got %d", request.Count)
			}
			if remaining < 0 {
				return cliapp.Usagef("--min-remaining must not be negative, got %s", remaining)
			}
			if remaining > 0 {
				request.MinRemaining = durationpb.New(remaining)
			}
			if request.Labels, err = cliapp.ParseAssignments("--label", labels); err != nil {
				return err
			}
			if request.IdempotencyKey == "" {
				request.IdempotencyKey = "dona-" + rand.Text()
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				c.SetDefaultTimeout(cmd, 30*time.Second)
				reply, err := extract(c, request)
				if err != nil {
					return withRetryHint(err, request.IdempotencyKey)
				}
				return a.Print(reply, func() []string { return a.Style().Extraction(reply) })
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Upstream, "upstream", "", "upstream to extract from")
	fl.StringVar(&request.Routing, "routing", "", "routing whose upstreams to extract from")
	fl.Uint32Var(&request.Count, "count", 1, "number of proxies, 1 to 100")
	fl.StringVar(&protocol, "protocol", "", "filter by protocol: http, https, socks5, socks4 or socks4a")
	fl.DurationVar(&remaining, "min-remaining", 0, "minimum remaining lifetime")
	fl.StringArrayVar(&labels, "label", nil, "filter by NAME=VALUE; may be repeated")
	fl.StringVar(&request.IdempotencyKey, "key", "", "idempotency key; reuse it to retry an extraction")
	return cmd
}

// extract retries for up to c.Timeout while the host drains proxies from gateways or loads
// their credentials, which it does after a restart and after an upstream is enabled.
func extract(c *cliapp.Conn, request *controlplanev1.ExtractRequest) (*controlplanev1.ExtractResponse, error) {
	assigned := func(w *controlplanev1.WorkerStatus) bool { return w.GetOwnedProxies() > 0 }
	var queriedWorkers, nothingToDrain bool
	for deadline := time.Now().Add(c.Timeout); ; {
		reply, err := cliapp.Call(c, "extraction", c.Pool.Extract, request)
		draining := errors.Is(err, protocol.ProxiesDraining) && !nothingToDrain
		if !draining && !errors.Is(err, protocol.NoCredentials) || time.Now().After(deadline) {
			return reply, err
		}
		if draining && !queriedWorkers {
			workers, _ := cliapp.Call(c, "workers", c.Pool.ListWorkers, &controlplanev1.ListWorkersRequest{})
			queriedWorkers, nothingToDrain = true, !slices.ContainsFunc(workers.GetWorkers(), assigned)
			if nothingToDrain {
				continue // once more, because the last drain may have just finished
			}
		}
		if err := backoff.Sleep(c.Ctx, 500*time.Millisecond); err != nil {
			return nil, err
		}
	}
}

// withRetryHint adds the idempotency key to an error that leaves the outcome unknown.
func withRetryHint(err error, key string) error {
	var f *cliapp.Error
	if !errors.As(err, &f) {
		return fmt.Errorf("%w; retry with --key %s", err, key)
	}
	switch f.Kind {
	case "UNAVAILABLE", "DEADLINE_EXCEEDED", "AWAY", "UNKNOWN", "INTERNAL", "CANCELLED":
		f.Message += "; the extraction may have succeeded: retry with --key " + key
	}
	return f
}

func updateCommands(a *cliapp.App) (commands []*cobra.Command) {
	for _, u := range []struct {
		action            controlplanev1.UpdateProxyRequest_Action
		verb, short, done string
	}{
		{controlplanev1.UpdateProxyRequest_ACTION_DISABLE, "disable", "Stop using a proxy until you enable it", "disabled"},
		{controlplanev1.UpdateProxyRequest_ACTION_ENABLE, "enable", "Resume using a disabled proxy once it passes a check", "enabled"},
		{controlplanev1.UpdateProxyRequest_ACTION_REMOVE, "remove", "Remove a proxy until it is listed or imported again",
			`removed; if its source still lists it, use "dona pool disable" to keep it from returning`},
	} {
		commands = append(commands, &cobra.Command{
			Use:   u.verb + " PROXY",
			Short: u.short,
			Long:  "PROXY is an ID or an address from \"dona pool proxies\". Requests in flight are not interrupted.",
			Args:  proxyArg,
			RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
				id, err := proxyID(c, args[0])
				if err != nil {
					return err
				}
				request := &controlplanev1.UpdateProxyRequest{ProxyId: id, Action: u.action}
				return cliapp.CallAndPrint(c, u.verb, c.Pool.UpdateProxy, request, func(*controlplanev1.ProxyStatus) []string {
					return []string{"proxy " + args[0] + " is " + u.done}
				})
			}),
		})
	}
	return commands
}
