// Package svidcmd implements dona svid, which manages bootstrap tokens, SVIDs and the CA.
// Package cli adds it to the command tree.
package svidcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/cmd/dona/internal/agent"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/workload"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// Command returns dona svid.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("svid", "Manage identities: bootstrap tokens, SVIDs, the CA and the Workload API",
		cliapp.Group("token", "Create, list and revoke bootstrap tokens", tokenCreateCommand(a), tokenListCommand(a), tokenRevokeCommand(a)),
		issueCommand(a), renewCommand(a), agentCommand(a), listCommand(a), revokeCommand(a), reinstateCommand(a),
		cliapp.Group("ca", "Inspect and rotate the certificate authority (CA)", caStatusCommand(a),
			caStepCommand(a, donav1.RolloverCARequest_STEP_PREPARE, "prepare", "Create a new CA and add it to the trust bundle",
				`The new CA signs nothing until you activate it. Workloads receive
the bundle when they renew their SVIDs, so wait one SVID lifetime before activating,
and have operators run "dona svid renew".
If several hosts share the store, copy ca/KEY_ID.pem from the data directory of the
host that created the CA to each of the others.`),
			caStepCommand(a, donav1.RolloverCARequest_STEP_ACTIVATE, "activate", "Start signing with the prepared CA",
				`Existing SVIDs stay valid until they expire, and
the old CA stays in the trust bundle until you retire it.

This is rejected for one SVID lifetime after "prepare", unless both CAs have the same root.
A client without the new trust bundle cannot connect, or renew, once the hosts have
certificates from the new CA.`),
			caStepCommand(a, donav1.RolloverCARequest_STEP_DROP, "drop", "Discard the prepared CA",
				`Remove the prepared CA from the trust bundle and delete its key, for example to start
over after losing the key. It has signed nothing, so no SVID is affected.`),
			caStepCommand(a, donav1.RolloverCARequest_STEP_RETIRE, "retire", "Remove the old CA from the trust bundle after its SVIDs have expired",
				`Remove the old CA from the trust bundle and delete its key. This is rejected until the
last SVID it signed has expired; "dona svid ca status" shows that time.`)))
	cmd.Example = `  dona svid token create --service checkout
  dona svid issue --token "$TOKEN" --out ./checkout-identity`
	return cmd
}

// identityFlags name an identity.
type identityFlags struct{ service, path string }

func (i *identityFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&i.service, "service", "", "service name of the identity")
	cmd.Flags().StringVar(&i.path, "path", "", "path of a non-service identity: ENV/worker/ID, ENV/checker/ID, admin/NAME, person/NAME, controller/NAME or host/ID")
}

func (i *identityFlags) check() error {
	if i.service != "" && i.path != "" {
		return cliapp.Usagef("--service and --path are mutually exclusive")
	}
	if i.service != "" {
		if err := limits.Service(i.service); err != nil {
			return cliapp.Usagef("--service %v", err)
		}
	}
	return nil
}

func tokenCreateCommand(a *cliapp.App) *cobra.Command {
	var subject identityFlags
	var ttl time.Duration
	var uses uint32
	cmd := &cobra.Command{
		Use:   "create (--service SERVICE | --path PATH) [--ttl D] [--uses N]",
		Short: "Create a bootstrap token; it is shown only once",
		Example: `  dona svid token create --service checkout --ttl 10m
  dona svid token create --path admin/alice`,
		Long: `The token is valid for one identity. The host stores only its hash.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := subject.check(); err != nil {
				return err
			}
			if subject.service == "" && subject.path == "" {
				return cliapp.Usagef("specify the token's identity with --service or --path")
			}
			if ttl < time.Second || ttl > limits.TokenTTL {
				return cliapp.Usagef("--ttl must be between 1s and %[2]s, got %[1]s", ttl, limits.TokenTTL)
			}
			if uses < 1 || uses > limits.TokenUses {
				return cliapp.Usagef("--uses must be between 1 and %[2]d, got %[1]d", uses, limits.TokenUses)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				request := &donav1.CreateTokenRequest{
					Service: subject.service, Path: subject.path, TtlSeconds: uint32(ttl / time.Second), Uses: uses,
				}
				return cliapp.CallAndPrint(c, "token", c.Admin.CreateToken, request, func(t *donav1.CreateTokenReply) []string {
					return []string{"token    " + render.Clean(t.GetToken()), "id       " + render.Clean(t.GetTokenId()),
						"expires  " + time.Unix(t.GetExpiresUnix(), 0).UTC().Format(time.RFC3339)}
				})
			})
		},
	}
	subject.add(cmd)
	cmd.Flags().DurationVar(&ttl, "ttl", time.Hour, "token lifetime")
	cmd.Flags().Uint32Var(&uses, "uses", 1, "maximum number of uses")
	return cmd
}

func tokenRevokeCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke a token; to block an identity that has enrolled, use dona svid revoke",
		Args:  cliapp.Args("ID"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			return cliapp.CallAndPrint(c, "revocation", c.Admin.RevokeToken, &donav1.RevokeTokenRequest{TokenId: args[0]}, func(*donav1.RevokeTokenReply) []string {
				return []string{"revoked " + render.Clean(args[0])}
			})
		}),
	}
}

func issueCommand(a *cliapp.App) *cobra.Command {
	var subject identityFlags
	var from workload.TokenFlags
	var out string
	cmd := &cobra.Command{
		Use:     "issue --token TOKEN --out DIR",
		Short:   "Exchange a bootstrap token for an SVID",
		Example: `  dona svid issue --token "$TOKEN" --out ./checkout-identity`,
		Long: `This consumes one use of the token. The private key is generated locally and never sent.
cert.pem, key.pem and bundle.pem are written with owner-only permissions. With --ca-file
the token is sent over TLS; always use it for a host on another machine.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := subject.check(); err != nil {
				return err
			}
			token, bootstrap, err := from.Source(a)
			if err != nil {
				return err
			}
			if token == nil {
				return cliapp.Usagef("no token specified; set --token, --token-file or DONA_TOKEN (create one with \"dona svid token create\")")
			}
			if out == "" {
				return cliapp.Usagef("--out is required: specify the output directory")
			}
			text, err := token(cmd.Context())
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
			defer cancel()
			s, err := cliapp.AwaitStore(ctx, func() (*identity.SVID, error) {
				return identity.Bootstrap(ctx, bootstrap, identity.Request{Token: text, Service: subject.service, Path: subject.path, CAFile: from.CAFile})
			})
			if err != nil {
				return workload.IssueError(bootstrap, err)
			}
			return saveSVID(a, s, out)
		},
	}
	subject.add(cmd)
	from.Add(cmd)
	cmd.Flags().StringVar(&out, "out", "", "output directory; created with mode 0700")
	return cmd
}

func renewCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "renew --identity DIR",
		Short:   "Renew an SVID and update its trust bundle",
		Example: "  dona svid renew --identity ./operator",
		Long: `Renew the SVID in the --identity or DONA_IDENTITY directory and update its trust bundle.
No token is required while the current SVID is valid or, except for admins, within the
host's identity.renew_grace. During CA rotation, every operator
must run this before the new CA is activated.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir := cmp.Or(a.Identity, a.Getenv("DONA_IDENTITY"))
			if dir == "" {
				return cliapp.Usagef("no identity to renew; set --identity or DONA_IDENTITY")
			}
			hosts, err := a.HostAddress()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
			defer cancel()
			files, err := svidfile.Open(dir, svidfile.Options{})
			if err != nil {
				return renewExpired(ctx, a, hosts, dir, err)
			}
			defer func() { _ = files.Close() }()
			s, err := cliapp.AwaitStore(ctx, func() (*identity.SVID, error) {
				return identity.Renew(ctx, hosts, files)
			})
			if err != nil {
				return workload.IssueError(hosts, err)
			}
			return saveSVID(a, s, dir)
		},
	}
}

// renewExpired uses the grace period for an identity that failed to load with loadErr.
func renewExpired(ctx context.Context, a *cliapp.App, hosts, dir string, loadErr error) error {
	files, err := svidfile.Open(dir, svidfile.Options{AllowExpired: true})
	if err == nil {
		defer func() { _ = files.Close() }()
	}
	if err != nil || person.OfPath(files.ID().Path()) != "" {
		return cliapp.Configf("cannot load the client certificate: %v", loadErr)
	}
	rotating, err := identity.NewRotating(ctx, identity.Config{Hosts: hosts, Bootstrap: a.Getenv("DONA_BOOTSTRAP"), Dir: dir})
	if err != nil {
		return cliapp.Configf("%v; it could not be renewed: %s", loadErr, cliapp.OneLine(err))
	}
	rotating.Close()
	s, _ := rotating.Current()
	return saveSVID(a, s, dir) // NewRotating only logs a failed write
}

func saveSVID(a *cliapp.App, s *identity.SVID, dir string) error {
	if err := identity.Save(dir, s); err != nil {
		return cliapp.Failf("OUTPUT", "cannot write the SVID: %v", err)
	}
	return showSVID(a, s, "dir", dir)
}

// showSVID prints an SVID's ID, expiry and path. where is the JSON key of the path.
func showSVID(a *cliapp.App, s *identity.SVID, where, path string) error {
	object := map[string]any{"spiffe_id": s.ID().String(), where: path, "expires_unix": fmt.Sprint(s.Expires().Unix())}
	return a.PrintResult(object, fmt.Sprintf("%s, valid until %s, in %s", s.ID(), s.Expires().UTC().Format(time.RFC3339), render.Clean(path)))
}

func agentCommand(a *cliapp.App) *cobra.Command {
	var subject identityFlags
	var from workload.TokenFlags
	var socket, out string
	cmd := &cobra.Command{
		Use:   "agent --socket PATH --token TOKEN [--out DIR]",
		Short: "Renew an SVID automatically and serve it over the SPIFFE Workload API",
		Example: `  dona svid agent --socket /run/user/1000/dona/agent.sock --token-file token &
  export SPIFFE_ENDPOINT_SOCKET=unix:///run/user/1000/dona/agent.sock`,
		Long: `The agent runs until interrupted. The Unix socket is accessible only to the current user
and works with any SPIFFE client.

Renewals use the hosts in --host. With --out, the SVID is also saved to a directory
and reused after a restart. The socket also relays xDS; see "dona xds bootstrap".

If the SVID expires during an outage, the agent renews it within the hosts'
identity.renew_grace, or else enrolls again with its token. If a host denies both, the
agent exits with code 1.`,
		Args: cliapp.Args(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := subject.check(); err != nil {
				return err
			}
			hosts, err := a.HostAddress()
			if err != nil {
				return err
			}
			token, bootstrap, err := from.Source(a)
			if err != nil {
				return err
			}
			switch {
			case socket == "":
				return cliapp.Usagef("--socket is required: specify the socket path")
			case token == nil && out == "":
				return cliapp.Usagef("no token specified; set --token, --token-file or DONA_TOKEN (create one with \"dona svid token create\")")
			}
			if token == nil && !from.Explicit {
				bootstrap = ""
			}
			return serveSVID(cmd.Context(), a, socket, identity.Config{
				Hosts: hosts, Bootstrap: bootstrap, Service: subject.service, Path: subject.path, Token: token, Dir: out, CAFile: from.CAFile,
				Discover: !from.Explicit, AllowExpired: true,
				Log: a.ServiceLogger(),
			})
		},
	}
	subject.add(cmd)
	from.Add(cmd)
	cmd.Flags().StringVar(&socket, "socket", "", "socket path; its directory is created with mode 0700")
	cmd.Flags().StringVar(&out, "out", "", "directory to save the SVID in")
	return cmd
}

func serveSVID(ctx context.Context, a *cliapp.App, socket string, config identity.Config) error {
	hosts, err := dona.ParseTarget(config.Hosts)
	if err != nil {
		return cliapp.Usagef("--host %v", err)
	}
	listener, err := agent.Listen(socket)
	if err != nil {
		return &cliapp.Error{Exit: cliapp.ExitRefused, Kind: "REFUSED", Message: fmt.Sprintf("cannot open socket %s: %v", render.Clean(socket), err)}
	}
	defer func() { _ = listener.Close() }()
	first, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	serving, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	config.Expired = stop
	svid, err := identity.NewRotating(first, config)
	if err != nil {
		return workload.IssueError(cmp.Or(config.Bootstrap, config.Hosts), err)
	}
	defer svid.Close()
	s, _ := svid.Current()
	if err := showSVID(a, s, "socket", socket); err != nil {
		return err
	}
	relay := agent.NewRelay(hosts, credentials.NewTLS(identity.ClientTLS(svid)), config.Log)
	if err := agent.Serve(serving, listener, svid, relay); err != nil {
		return cliapp.Failf("FAILED", "cannot serve the Workload API: %v", err)
	}
	if ctx.Err() == nil {
		return cliapp.Failf("UNAUTHENTICATED", "%v; restart the agent with a new token, created with --uses and --ttl to outlast outages", context.Cause(serving))
	}
	return ctx.Err()
}

func caStatusCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the active, prepared and old CAs",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			h, err := cliapp.Call(c, "authorities", c.Admin.GetHost, &donav1.GetHostRequest{})
			if err != nil {
				return err
			}
			if h.GetCa() == nil {
				return cliapp.Failf("FAILED_PRECONDITION", "the host at %s does not issue identities; start it with --bootstrap-listen, such as %s", c.Target, workload.DefaultBootstrap)
			}
			return a.Print(h.GetCa(), func() []string { return caLines(h.GetCa()) })
		}),
	}
}

func caStepCommand(a *cliapp.App, step donav1.RolloverCARequest_Step, name, short, long string) *cobra.Command {
	request := &donav1.RolloverCARequest{Step: step}
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Args: cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, name+" CA", c.Admin.RolloverCA, request, caLines)
		}),
	}
	switch step {
	case donav1.RolloverCARequest_STEP_PREPARE:
		cmd.Flags().BoolVar(&request.Existing, "existing", false, "use the CA in identity.next_ca_cert or in the host's ca directory instead of generating one")
	case donav1.RolloverCARequest_STEP_ACTIVATE:
		cmd.Flags().BoolVar(&request.Force, "force", false, "do not wait one SVID lifetime; clients that have not renewed since prepare lose access")
	case donav1.RolloverCARequest_STEP_RETIRE:
		cmd.Flags().BoolVar(&request.Force, "force", false, "do not wait for admin SVIDs; admins who have not renewed since activation lose access")
	}
	return cmd
}

// caLines formats the status of the CAs.
func caLines(s *donav1.CAStatus) []string {
	old := cmp.Or(render.Clean(s.GetOldKeyId()), "-")
	if s.GetOldKeyId() != "" {
		old += ", its last SVID expires " + time.Unix(s.GetOldLastLeafExpiresUnix(), 0).UTC().Format(time.RFC3339)
	}
	return []string{
		"active    " + cmp.Or(render.Clean(s.GetActiveKeyId()), "-"),
		"prepared  " + cmp.Or(render.Clean(s.GetPreparedKeyId()), "-"),
		"old       " + old,
	}
}
