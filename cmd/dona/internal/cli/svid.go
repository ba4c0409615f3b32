package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/agent"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

const defaultBootstrap = "127.0.0.1:7601"

func (a *app) svidCommand() *cobra.Command {
	return group("svid", "Manage identities: bootstrap tokens, SVIDs, the CA and the Workload API",
		group("token", "Create, list and revoke bootstrap tokens", a.tokenCreateCommand(), a.bootstrapTokenListCommand(), a.tokenRevokeCommand()),
		a.svidIssueCommand(), a.svidRenewCommand(), a.svidAgentCommand(), a.svidListCommand(), a.svidRevokeCommand(), a.svidReinstateCommand(),
		group("ca", "Inspect and rotate the certificate authority (CA)", a.caStatusCommand(),
			a.caStepCommand(donav1.RolloverCARequest_STEP_PREPARE, "prepare", "Create a new CA and add it to the trust bundle",
				`Create a new CA and add it to the trust bundle without activating it. Workloads receive
the bundle when they renew their SVIDs, so wait one SVID lifetime before activating,
and have operators run "dona svid renew".
If several hosts share the store, copy ca/<key id>.pem from the data directory of the
host that created the CA to each of the others.`),
			a.caStepCommand(donav1.RolloverCARequest_STEP_ACTIVATE, "activate", "Start signing with the prepared CA",
				`Start signing with the prepared CA. Existing SVIDs stay valid until they expire, and
the old CA stays in the trust bundle until you retire it.

This is rejected for one SVID lifetime after "prepare", unless both CAs have the same root.
A client without the new trust bundle cannot connect, or renew, once the hosts have
certificates from the new CA.`),
			a.caStepCommand(donav1.RolloverCARequest_STEP_DROP, "drop", "Discard the prepared CA",
				`Remove the prepared CA from the trust bundle and delete its key, for example to start
over after losing the key. It has signed nothing, so no SVID is affected.`),
			a.caStepCommand(donav1.RolloverCARequest_STEP_RETIRE, "retire", "Remove the old CA from the trust bundle after its SVIDs have expired",
				`Remove the old CA from the trust bundle and delete its key. This is rejected until the
last SVID it signed has expired; "dona svid ca status" shows that time.`)))
}

// identityFlags name an identity.
type identityFlags struct{ service, path string }

func (i *identityFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&i.service, "service", "", "service name of the identity")
	cmd.Flags().StringVar(&i.path, "path", "", "path of a non-service identity: ENV/worker/ID, ENV/checker/ID, admin/NAME, controller/NAME or host/ID")
}

func (i *identityFlags) check() error {
	if i.service != "" && i.path != "" {
		return usage("--service and --path are mutually exclusive")
	}
	if i.service != "" {
		if err := limits.Service(i.service); err != nil {
			return usage("--service %v", err)
		}
	}
	return nil
}

func (a *app) tokenCreateCommand() *cobra.Command {
	var who identityFlags
	var ttl time.Duration
	var uses uint32
	cmd := &cobra.Command{
		Use:   "create (--service SERVICE | --path PATH) [--ttl D] [--uses N]",
		Short: "Create a bootstrap token; it is shown only once",
		Long: `Create a bootstrap token for one identity. It is shown only once; the host stores its hash.

  dona svid token create --service checkout --ttl 10m
  dona svid token create --path admin/alice`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := who.check(); err != nil {
				return err
			}
			if who.service == "" && who.path == "" {
				return usage("specify the token's identity with --service or --path")
			}
			if ttl < time.Second || ttl > limits.TokenTTL {
				return usage("--ttl must be between 1s and %[2]s, got %[1]s", ttl, limits.TokenTTL)
			}
			if uses < 1 || uses > limits.TokenUses {
				return usage("--uses must be between 1 and %[2]d, got %[1]d", uses, limits.TokenUses)
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				t, err := call(c, "token", c.admin.CreateToken, &donav1.CreateTokenRequest{
					Service: who.service, Path: who.path, TtlSeconds: uint32(ttl / time.Second), Uses: uses,
				})
				if err != nil {
					return err
				}
				return a.answer(t, func() []string {
					return []string{"token    " + render.Clean(t.GetToken()), "id       " + render.Clean(t.GetTokenId()),
						"expires  " + time.Unix(t.GetExpiresUnix(), 0).UTC().Format(time.RFC3339)}
				})
			})
		},
	}
	who.add(cmd)
	cmd.Flags().DurationVar(&ttl, "ttl", time.Hour, "token lifetime")
	cmd.Flags().Uint32Var(&uses, "uses", 1, "maximum number of uses")
	return cmd
}

func (a *app) tokenRevokeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke a token; to block an identity that has enrolled, use dona svid revoke",
		Args:  positional("ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "revocation", c.admin.RevokeToken, &donav1.RevokeTokenRequest{TokenId: args[0]})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return []string{"revoked " + render.Clean(args[0])} })
			})
		},
	}
}

func (a *app) svidIssueCommand() *cobra.Command {
	var who identityFlags
	var from tokenFlags
	var out string
	cmd := &cobra.Command{
		Use:   "issue --token TOKEN --out DIR",
		Short: "Exchange a bootstrap token for an SVID",
		Long: `Exchange one use of a bootstrap token for an SVID. The private key is generated locally and
never sent. cert.pem, key.pem and bundle.pem are written with owner-only permissions.
With --ca-file the token is sent over TLS; always use it for a host on another machine.

  dona svid issue --token "$TOKEN" --out ./checkout-identity`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := who.check(); err != nil {
				return err
			}
			token, bootstrap, err := from.source(a)
			if err != nil {
				return err
			}
			if token == nil {
				return usage("no token specified; set --token, --token-file or DONA_TOKEN (create one with \"dona svid token create\")")
			}
			if out == "" {
				return usage("--out is required: specify the output directory")
			}
			text, err := token(cmd.Context())
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
			defer cancel()
			s, err := identity.Bootstrap(ctx, bootstrap, identity.Request{Token: text, Service: who.service, Path: who.path, CAFile: from.caFile})
			if err != nil {
				return noSVID(bootstrap, err)
			}
			if err := identity.Save(out, s); err != nil {
				return failed("OUTPUT", "cannot write the SVID: %v", err)
			}
			return a.tellSVID(s, "dir", out)
		},
	}
	who.add(cmd)
	from.add(cmd)
	cmd.Flags().StringVar(&out, "out", "", "output directory; created with mode 0700")
	return cmd
}

func (a *app) svidRenewCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "renew --identity DIR",
		Short: "Renew an SVID and update its trust bundle",
		Long: `Renew the SVID in the --identity or DONA_IDENTITY directory and update its trust bundle.
No token is required while the current SVID is valid or, except for admins, within the
host's identity.renew_grace. During CA rotation, every operator
must run this before the new CA is activated.`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir := cmp.Or(a.identity, a.getenv("DONA_IDENTITY"))
			if dir == "" {
				return usage("no identity to renew; set --identity or DONA_IDENTITY")
			}
			hosts, err := a.hostAddress()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
			defer cancel()
			files, err := svidfile.Open(dir, svidfile.Options{})
			if err != nil {
				return a.renewExpired(ctx, hosts, dir, err)
			}
			defer func() { _ = files.Close() }()
			s, err := identity.Renew(ctx, hosts, files)
			if err != nil {
				return noSVID(hosts, err)
			}
			if err := identity.Save(dir, s); err != nil {
				return failed("OUTPUT", "cannot write the SVID: %v", err)
			}
			return a.tellSVID(s, "dir", dir)
		},
	}
}

// renewExpired uses the grace period for an identity that failed to load with loadErr.
func (a *app) renewExpired(ctx context.Context, hosts, dir string, loadErr error) error {
	files, err := svidfile.Open(dir, svidfile.Options{AllowExpired: true})
	if err == nil {
		defer func() { _ = files.Close() }()
	}
	if err != nil || strings.HasPrefix(files.ID().Path(), "/admin/") {
		return configuration("cannot load the client certificate: %v", loadErr)
	}
	rotating, err := identity.NewRotating(ctx, identity.Config{Hosts: hosts, Bootstrap: a.getenv("DONA_BOOTSTRAP"), Dir: dir})
	if err != nil {
		return configuration("%v; it could not be renewed: %s", loadErr, oneLine(err))
	}
	rotating.Close()
	s, _ := rotating.Current()
	if err := identity.Save(dir, s); err != nil { // NewRotating only logs a failed write
		return failed("OUTPUT", "cannot write the SVID: %v", err)
	}
	return a.tellSVID(s, "dir", dir)
}

// tellSVID says what was got and where it is.
func (a *app) tellSVID(s *identity.SVID, where, path string) error {
	if a.json {
		return a.object(map[string]any{"spiffe_id": s.ID().String(), where: path, "expires_unix": fmt.Sprint(s.Expires().Unix())})
	}
	return a.lines(fmt.Sprintf("%s, valid until %s, in %s", s.ID(), s.Expires().UTC().Format(time.RFC3339), render.Clean(path)))
}

// noSVID turns the answer of who was to issue an SVID into a failure.
func noSVID(issuer string, err error) error {
	var own *failure
	if errors.As(err, &own) {
		return own
	}
	var answered interface{ GRPCStatus() *status.Status } // the host's own words, without what was put before them
	if !errors.As(err, &answered) {
		return failed("FAILED", "cannot get an SVID: %v", err)
	}
	st := answered.GRPCStatus()
	switch {
	case st.Code() == codes.Unavailable && strings.Contains(st.Message(), "authentication handshake failed"):
		return failed("AWAY", "cannot get an SVID: TLS handshake with %s failed; check that the trust bundle is this cluster's (%s)", issuer, st.Message())
	case st.Code() == codes.Unavailable:
		return failed("AWAY", "cannot get an SVID: no issuer at %s; check --bootstrap or DONA_BOOTSTRAP when using a token (a TLS-only listener also needs --ca-file), or --host when renewing (%s)", issuer, st.Message())
	case st.Code() == codes.DeadlineExceeded:
		return failed("DEADLINE_EXCEEDED", "cannot get an SVID: request to %s timed out", issuer)
	case st.Code() == codes.InvalidArgument:
		return &failure{code: ExitUsage, kind: "INVALID_ARGUMENT", msg: "cannot get an SVID: " + st.Message()}
	}
	return failed(codeName(st.Code()), "cannot get an SVID: %s", st.Message())
}

func (a *app) svidAgentCommand() *cobra.Command {
	var who identityFlags
	var from tokenFlags
	var socket, out string
	cmd := &cobra.Command{
		Use:   "agent --socket PATH --token TOKEN [--out DIR]",
		Short: "Renew an SVID automatically and serve it over the SPIFFE Workload API",
		Long: `Renew an SVID automatically and serve it over the SPIFFE Workload API until interrupted.
The Unix socket is accessible only to the current user and works with any SPIFFE client:

  dona svid agent --socket /run/user/1000/dona/agent.sock --token-file token &
  export SPIFFE_ENDPOINT_SOCKET=unix:///run/user/1000/dona/agent.sock

Renewals use the hosts in --host. With --out, the SVID is also saved to a directory
and reused after a restart. The socket also relays xDS; see "dona xds bootstrap".

If the SVID expires during an outage, the agent renews it within the hosts'
identity.renew_grace, or else enrolls again with its token. If a host denies both, the
agent exits with code 1.`,
		Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := who.check(); err != nil {
				return err
			}
			hosts, err := a.hostAddress()
			if err != nil {
				return err
			}
			token, bootstrap, err := from.source(a)
			if err != nil {
				return err
			}
			switch {
			case socket == "":
				return usage("--socket is required: specify the socket path")
			case token == nil && out == "":
				return usage("no token specified; set --token, --token-file or DONA_TOKEN (create one with \"dona svid token create\")")
			}
			if token == nil && !from.explicit {
				bootstrap = ""
			}
			return a.serveSVID(cmd.Context(), socket, identity.Config{
				Hosts: hosts, Bootstrap: bootstrap, Service: who.service, Path: who.path, Token: token, Dir: out, CAFile: from.caFile,
				Discover: !from.explicit, AllowExpired: true,
				Log: a.serviceLogger(),
			})
		},
	}
	who.add(cmd)
	from.add(cmd)
	cmd.Flags().StringVar(&socket, "socket", "", "socket path; its directory is created with mode 0700")
	cmd.Flags().StringVar(&out, "out", "", "directory to save the SVID in")
	return cmd
}

func (a *app) serveSVID(ctx context.Context, socket string, config identity.Config) error {
	hosts, err := dona.ParseTarget(config.Hosts)
	if err != nil {
		return usage("--host %v", err)
	}
	listener, err := agent.Listen(socket)
	if err != nil {
		return &failure{code: ExitRefused, kind: "REFUSED", msg: fmt.Sprintf("cannot open socket %s: %v", render.Clean(socket), err)}
	}
	defer func() { _ = listener.Close() }()
	first, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	serving, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	config.Expired = stop
	svid, err := identity.NewRotating(first, config)
	if err != nil {
		return noSVID(cmp.Or(config.Bootstrap, config.Hosts), err)
	}
	defer svid.Close()
	s, _ := svid.Current()
	if err := a.tellSVID(s, "socket", socket); err != nil {
		return err
	}
	relay := agent.NewRelay(hosts, credentials.NewTLS(identity.ClientTLS(svid)), config.Log)
	if err := agent.Serve(serving, listener, svid, relay); err != nil {
		return failed("FAILED", "cannot serve the Workload API: %v", err)
	}
	if ctx.Err() == nil {
		return failed("UNAUTHENTICATED", "%v; restart the agent with a new token, created with --uses and --ttl to outlast outages", context.Cause(serving))
	}
	return ctx.Err()
}

func (a *app) caStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the active, prepared and old CAs",
		Args:  positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				h, err := call(c, "authorities", c.admin.GetHost, &donav1.GetHostRequest{})
				if err != nil {
					return err
				}
				if h.GetCa() == nil {
					return failed("FAILED_PRECONDITION", "the host at %s does not issue identities; start it with --bootstrap-listen, such as %s", c.target, defaultBootstrap)
				}
				return a.answer(h.GetCa(), func() []string { return caLines(h.GetCa()) })
			})
		},
	}
}

func (a *app) caStepCommand(step donav1.RolloverCARequest_Step, name, short, long string) *cobra.Command {
	request := &donav1.RolloverCARequest{Step: step}
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Args: positional(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				s, err := call(c, name+" CA", c.admin.RolloverCA, request)
				if err != nil {
					return err
				}
				return a.answer(s, func() []string { return caLines(s) })
			})
		},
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

// caLines draws how the authorities stand.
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
