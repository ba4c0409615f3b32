package cli

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	proxyPage    = 500 // proxies asked for at once
	defaultLimit = 1_000
	maxLimit     = 100_000
)

// whole reads a whole number of at most most.
func whole(text string, most uint32, into *uint32) bool {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || uint32(n) > most {
		return false
	}
	*into = uint32(n)
	return true
}

func (a *app) poolProxiesCommand() *cobra.Command {
	request := &controlplanev1.ListProxiesRequest{}
	var limit uint32
	cmd := &cobra.Command{
		Use:   "proxies",
		Short: "List proxies: state, owner, uses",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if limit == 0 || limit > maxLimit {
				return usage("--limit must be between 1 and %[2]d, got %[1]d", limit, maxLimit)
			}
			if err := limits.OptionalName(request.Upstream); err != nil {
				return usage("--upstream %v", err)
			}
			request.State = strings.ToUpper(request.State)
			if n, ok := controlplanev1.ProxyStatus_State_value["STATE_"+request.State]; request.State != "" && (!ok || n == 0) {
				return usage("--state must be new, available, suspect, unhealthy, disabled, extracted or expired, got %s", limits.Quote(request.State))
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				all, err := c.proxies(request, int(limit))
				if err != nil {
					return err
				}
				return a.answer(all, func() []string {
					if len(all.GetProxies()) == 0 {
						return []string{"no matching proxies"}
					}
					lines := a.style().Proxies(all.GetProxies())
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

// proxies reads pages until there are limit proxies, or no more. A source refresh moves
// proxies to later pages, so repeats are dropped, and their number is limited.
func (c *connection) proxies(request *controlplanev1.ListProxiesRequest, limit int) (*controlplanev1.ListProxiesResponse, error) {
	all := &controlplanev1.ListProxiesResponse{}
	seen, repeats := map[string]bool{}, 0
	for {
		request.PageSize = uint32(min(proxyPage, limit-len(all.Proxies)))
		page, err := call(c, "proxies", c.pool.ListProxies, request)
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
			return nil, failed("INTERNAL", "proxies: the host keeps returning the same page")
		}
		if repeats > 10*maxLimit {
			return nil, failed("UNAVAILABLE", "proxies: sources are refreshed faster than they can be listed; filter with --upstream or --state")
		}
		request.PageToken = all.NextPageToken
	}
}

func (a *app) poolWorkersCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "workers",
		Short: "List workers: session, snapshot, assigned proxies",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "workers", c.pool.ListWorkers, &controlplanev1.ListWorkersRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if len(reply.GetWorkers()) == 0 {
						return []string{"no workers"}
					}
					return a.style().Workers(reply.GetWorkers(), a.now())
				})
			})
		},
	}
}

func (a *app) poolAvailabilityCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "availability",
		Short: "Show proxy counts by upstream and state, and source problems",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "availability", c.pool.GetAvailability, &controlplanev1.GetAvailabilityRequest{})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if len(reply.GetUpstreams()) == 0 {
						return []string{"no upstreams"}
					}
					return a.style().Availability(reply.GetUpstreams())
				})
			})
		},
	}
}

func (a *app) poolDrainCommand() *cobra.Command {
	request := &controlplanev1.BeginDrainRequest{}
	cmd := &cobra.Command{
		Use:   "drain PROXY",
		Short: "Release a proxy from its worker once it is idle",
		Long: `Release a proxy from its worker once it is idle. The command returns immediately; run
it again to see the progress.`,
		Args: positional("PROXY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.ProxyId = args[0]
			return a.withHost(cmd.Context(), func(c *connection) error {
				ticket, err := call(c, "drain of "+args[0], c.pool.BeginDrain, request)
				if err != nil {
					return err
				}
				return a.answer(ticket, func() []string { return []string{render.DrainLine(ticket)} })
			})
		},
	}
	cmd.Flags().StringVar(&request.Reason, "reason", "", "reason to record in the audit log")
	return cmd
}

// importWait is how long an import may take when --timeout says nothing else: as long
// as the host gives it.
const importWait = time.Minute

func (a *app) poolImportCommand() *cobra.Command {
	request := &controlplanev1.ImportProxiesRequest{}
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "import UPSTREAM LIST",
		Short: "Import a proxy list into an upstream",
		Long: `Import the proxies in the file LIST into an upstream; "-" reads stdin. Proxies that already
exist have their expiry extended. Each line is [scheme://]host:port; credentials come from
the upstream's secretRef. Invalid lines are reported by line number and skipped. The
exit code is 1 if no line was imported. A line with credentials rejects the whole list;
use a file source or "dona pool serve" for it.`,
		Args: positional("UPSTREAM", "LIST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			raw, err := a.readInput(args[1])
			if err != nil {
				return configuration("%v", err)
			}
			// Protobuf strings must be UTF-8. A legacy encoding usually affects only comments and place names.
			request.Upstream, request.List = args[0], strings.ToValidUTF8(string(raw), "\ufffd")
			if cmd.Flags().Changed("ttl") {
				if ttl < time.Second {
					return usage("--ttl must be at least 1s, got %s", ttl)
				}
				request.Ttl = durationpb.New(ttl)
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				if !cmd.Flags().Changed("timeout") {
					c.timeout = importWait
				}
				reply, err := call(c, "import into "+args[0], c.pool.ImportProxies, request)
				if err != nil {
					return err
				}
				if err := a.answer(reply, func() []string { return render.Import(reply) }); err != nil {
					return err
				}
				if n := render.RejectedLines(reply); n > 0 && reply.GetAdded()+reply.GetRefreshed() == 0 {
					kind := "INVALID_ARGUMENT"
					if a.json {
						kind = kindTold
					}
					return failed(kind, "imported 0 of %d lines", n)
				}
				return nil
			})
		},
	}
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "proxy lifetime; 0 uses the upstream's")
	return cmd
}

// protocols are the words for them on the command line.
var protocols = map[string]controlplanev1.Proxy_Protocol{
	"": controlplanev1.Proxy_PROTOCOL_UNSPECIFIED, "http": controlplanev1.Proxy_PROTOCOL_HTTP,
	"https": controlplanev1.Proxy_PROTOCOL_HTTPS, "socks5": controlplanev1.Proxy_PROTOCOL_SOCKS5,
}

func (a *app) poolExtractCommand() *cobra.Command {
	request := &controlplanev1.ExtractRequest{}
	var labels []string
	var protocol string
	var remaining time.Duration
	cmd := &cobra.Command{
		Use:   "extract --upstream U|--routing R",
		Short: "Remove proxies from the pool and print them with credentials",
		Long: `Remove proxies from the pool for your exclusive use, and print them with
their credentials. This cannot be undone. --key makes retries safe: the same key returns
the same result for 24 hours. Without --key, a key is generated and included in errors.

  dona pool extract --upstream acme --count 2 --min-remaining 10m`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if (request.Upstream == "") == (request.Routing == "") {
				return usage("specify exactly one of --upstream and --routing")
			}
			p, ok := protocols[protocol]
			if !ok {
				return usage("--protocol must be http, https or socks5, got %s", limits.Quote(protocol))
			}
			request.Protocol = p
			if request.Count == 0 || request.Count > 100 {
				return usage("--count must be between 1 and 100, got %d", request.Count)
			}
			if remaining < 0 {
				return usage("--min-remaining must not be negative, got %s", remaining)
			}
			if remaining > 0 {
				request.MinRemaining = durationpb.New(remaining)
			}
			if request.Labels, err = assignments("--label", labels); err != nil {
				return err
			}
			if request.IdempotencyKey == "" {
				request.IdempotencyKey = "dona-" + rand.Text()
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "extraction", c.pool.Extract, request)
				if err != nil {
					return askAgain(err, request.IdempotencyKey)
				}
				return a.answer(reply, func() []string { return a.style().Extraction(reply) })
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Upstream, "upstream", "", "upstream to extract from")
	fl.StringVar(&request.Routing, "routing", "", "routing whose upstreams to extract from")
	fl.Uint32Var(&request.Count, "count", 1, "number of proxies, 1 to 100")
	fl.StringVar(&protocol, "protocol", "", "filter by protocol: http, https or socks5")
	fl.DurationVar(&remaining, "min-remaining", 0, "minimum remaining lifetime")
	fl.StringArrayVar(&labels, "label", nil, "filter by NAME=VALUE; may be repeated")
	fl.StringVar(&request.IdempotencyKey, "key", "", "idempotency key; reuse it to retry an extraction")
	return cmd
}

// askAgain names the key when nobody knows whether the extraction was made.
func askAgain(err error, key string) error {
	var f *failure
	if !errors.As(err, &f) {
		return fmt.Errorf("%w; retry with --key %s", err, key)
	}
	switch f.kind {
	case "UNAVAILABLE", "DEADLINE_EXCEEDED", "AWAY", "UNKNOWN", "INTERNAL", "CANCELLED":
		f.msg += "; the extraction may have succeeded: retry with --key " + key
	}
	return f
}
