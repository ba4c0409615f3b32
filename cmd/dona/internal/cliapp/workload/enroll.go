package workload

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/internal/tokenfile"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// TokenFlags specify a bootstrap token and the listeners that accept it.
type TokenFlags struct {
	text, file, bootstrap string

	// Set by Source.
	CAFile   string
	Explicit bool // the listeners are not the default
}

// Add adds the flags of a command that enrolls with a token.
func (f *TokenFlags) Add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.text, "token", "", "bootstrap token (default $DONA_TOKEN); visible to other users in the process list")
	fl.StringVar(&f.file, "token-file", "", "file containing a bootstrap or Kubernetes service account token; re-read on each use")
	fl.StringVar(&f.bootstrap, "bootstrap", "", "comma-separated addresses of bootstrap listeners (default $DONA_BOOTSTRAP, else "+DefaultBootstrap+")")
}

// AddRecovery adds the flags of a command that keeps its --identity renewed.
func (f *TokenFlags) AddRecovery(fl *pflag.FlagSet) {
	fl.StringVar(&f.file, "token-file", "", "file containing a token, used when the identity is missing or cannot be renewed; re-read on each use")
	fl.StringVar(&f.bootstrap, "bootstrap", "", "comma-separated addresses of bootstrap listeners (default $DONA_BOOTSTRAP, else those that the hosts advertise)")
}

// Source returns a function that reads the token, or nil if there is none, and the
// bootstrap listeners.
func (f *TokenFlags) Source(a *cliapp.App) (token func(context.Context) (string, error), bootstrap string, err error) {
	bootstrap = cmp.Or(f.bootstrap, a.Getenv("DONA_BOOTSTRAP"))
	f.Explicit, bootstrap = bootstrap != "", cmp.Or(bootstrap, DefaultBootstrap)
	for address := range strings.SplitSeq(bootstrap, ",") {
		if err := limits.Address(strings.TrimSpace(address)); err != nil && f.bootstrap == "" {
			return nil, "", cliapp.Configf("DONA_BOOTSTRAP %v", err)
		} else if err != nil {
			return nil, "", cliapp.Usagef("--bootstrap %v", err)
		}
	}
	f.CAFile = cmp.Or(a.CAFile, a.Getenv("DONA_CA_FILE"))
	text := cmp.Or(f.text, a.Getenv("DONA_TOKEN"))
	switch {
	case f.file != "" && f.text != "":
		return nil, "", cliapp.Usagef("--token and --token-file are mutually exclusive")
	case f.file != "":
		return func(context.Context) (string, error) {
			token, err := tokenfile.Read(f.file)
			if err != nil {
				return "", cliapp.Configf("--token-file %v", err)
			}
			if token == "" {
				return "", cliapp.Configf("--token-file %s is empty", f.file)
			}
			return token, nil
		}, bootstrap, nil
	case text != "":
		return func(context.Context) (string, error) { return tokenfile.Parse(text), nil }, bootstrap, nil
	}
	return nil, bootstrap, nil
}

// openIdentity is App.OpenIdentity for a long-running command. It accepts expired files, keeps
// a service's identity renewed, and enrolls with the token file if it has to.
func openIdentity(ctx context.Context, a *cliapp.App, hosts string, from TokenFlags, log *slog.Logger) (cliapp.IdentitySource, error) {
	dir, _ := a.IdentityDir()
	if dir == "" && from.file != "" {
		return nil, cliapp.Usagef("--token-file requires --identity or DONA_IDENTITY")
	}
	files, _, openErr := a.OpenIdentity(svidfile.Options{
		AllowExpired: true,
		Failed:       func(err error) { log.Warn("invalid identity files; keeping the previous identity", "error", err) },
		Replaced:     func() { log.Info("identity reloaded") },
	})
	switch {
	case openErr != nil && from.file == "":
		return nil, openErr
	case openErr != nil:
	case dir == "" || !strings.HasPrefix(files.ID().Path(), "/svc/"):
		return files, nil
	default:
		_ = files.Close()
	}
	token, bootstrap, err := from.Source(a)
	if err != nil {
		return nil, err
	}
	config := identity.Config{Hosts: hosts, CAFile: from.CAFile, Dir: dir, AllowExpired: true, Log: log}
	if from.file != "" { // DONA_TOKEN may be meant for another command
		config.Token = token
	}
	if from.Explicit {
		config.Bootstrap = bootstrap
	}
	if openErr == nil {
		config.CAFile = cmp.Or(config.CAFile, filepath.Join(dir, svidfile.BundleFile)) // never send the token in plaintext
	} else if config.CAFile == "" {
		return nil, cliapp.Usagef("%v; to enroll with --token-file, also set --ca-file", openErr)
	}
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	rotating, err := identity.NewRotating(ctx, config)
	if err != nil && openErr != nil && awaitIdentity(ctx, dir) {
		rotating, err = identity.NewRotating(ctx, config)
	}
	if err != nil {
		return nil, IssueError(cmp.Or(config.Bootstrap, hosts), err)
	}
	return rotatingIdentity{rotating}, nil
}

// awaitIdentity reports whether an identity appears in dir shortly. Of the instances that start
// together on one empty directory, only the first can use a single-use token.
func awaitIdentity(ctx context.Context, dir string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for backoff.Sleep(ctx, 50*time.Millisecond) == nil {
		if _, err := os.Stat(filepath.Join(dir, svidfile.CertFile)); err == nil { // it is written last
			return true
		}
	}
	return false
}

// rotatingIdentity adapts identity.Rotating to cliapp.IdentitySource.
type rotatingIdentity struct{ *identity.Rotating }

func (r rotatingIdentity) ID() spiffeid.ID {
	svid, _ := r.Current()
	return svid.ID()
}

func (r rotatingIdentity) Close() error {
	r.Rotating.Close()
	return nil
}

// DefaultBootstrap is the default address of a host's bootstrap listener.
const DefaultBootstrap = "127.0.0.1:7601"

// IssueError explains why issuer did not issue or renew an SVID.
func IssueError(issuer string, err error) error {
	var own *cliapp.Error
	if errors.As(err, &own) {
		return own
	}
	var rpcErr interface{ GRPCStatus() *status.Status } // status.Convert would keep the wrappers' text
	if !errors.As(err, &rpcErr) {
		return cliapp.Failf("FAILED", "cannot get an SVID: %v", err)
	}
	st := rpcErr.GRPCStatus()
	switch {
	case st.Code() == codes.Unavailable && strings.Contains(st.Message(), "authentication handshake failed"):
		return cliapp.Failf("AWAY", "cannot get an SVID: TLS handshake with %s failed; check that the trust bundle is this cluster's (%s)", issuer, st.Message())
	case st.Code() == codes.Unavailable:
		return cliapp.Failf("AWAY", "cannot get an SVID: no issuer at %s; check --bootstrap or DONA_BOOTSTRAP when using a token (a TLS-only listener also needs --ca-file), or --host when renewing (%s)", issuer, st.Message())
	case st.Code() == codes.DeadlineExceeded:
		return cliapp.Failf("DEADLINE_EXCEEDED", "cannot get an SVID: request to %s timed out", issuer)
	case st.Code() == codes.InvalidArgument:
		return &cliapp.Error{Exit: cliapp.ExitUsage, Kind: "INVALID_ARGUMENT", Message: "cannot get an SVID: " + st.Message()}
	}
	return cliapp.Failf(cliapp.CodeName(st.Code()), "cannot get an SVID: %s", st.Message())
}
