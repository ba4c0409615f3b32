package cli

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

// tokenFlags specify a bootstrap token and the listeners that accept it.
type tokenFlags struct {
	text, file, bootstrap string

	// Set by source.
	caFile   string
	explicit bool // the listeners are not the default
}

func (f *tokenFlags) add(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.text, "token", "", "bootstrap token (default $DONA_TOKEN); visible to other users in the process list")
	fl.StringVar(&f.file, "token-file", "", "file containing a bootstrap or Kubernetes service account token; re-read on each use")
	fl.StringVar(&f.bootstrap, "bootstrap", "", "comma-separated addresses of bootstrap listeners (default $DONA_BOOTSTRAP, else "+defaultBootstrap+")")
}

// addRecovery adds the flags of a command that keeps its --identity renewed.
func (f *tokenFlags) addRecovery(fl *pflag.FlagSet) {
	fl.StringVar(&f.file, "token-file", "", "file containing a token, used when the identity is missing or cannot be renewed; re-read on each use")
	fl.StringVar(&f.bootstrap, "bootstrap", "", "comma-separated addresses of bootstrap listeners (default $DONA_BOOTSTRAP, else those that the hosts advertise)")
}

// source returns a function that reads the token, or nil if there is none, and the
// bootstrap listeners.
func (f *tokenFlags) source(a *app) (token func(context.Context) (string, error), bootstrap string, err error) {
	bootstrap = cmp.Or(f.bootstrap, a.getenv("DONA_BOOTSTRAP"))
	f.explicit, bootstrap = bootstrap != "", cmp.Or(bootstrap, defaultBootstrap)
	for address := range strings.SplitSeq(bootstrap, ",") {
		if err := limits.Address(strings.TrimSpace(address)); err != nil && f.bootstrap == "" {
			return nil, "", configuration("DONA_BOOTSTRAP %v", err)
		} else if err != nil {
			return nil, "", usage("--bootstrap %v", err)
		}
	}
	f.caFile = cmp.Or(a.caFile, a.getenv("DONA_CA_FILE"))
	text := cmp.Or(f.text, a.getenv("DONA_TOKEN"))
	switch {
	case f.file != "" && f.text != "":
		return nil, "", usage("--token and --token-file are mutually exclusive")
	case f.file != "":
		return func(context.Context) (string, error) {
			raw, err := textfile.Read(f.file)
			if err != nil {
				return "", configuration("--token-file %v", err)
			}
			token := textfile.Trim(string(raw))
			if token == "" {
				return "", configuration("--token-file %s is empty", f.file)
			}
			return token, nil
		}, bootstrap, nil
	case text != "":
		return func(context.Context) (string, error) { return text, nil }, bootstrap, nil
	}
	return nil, bootstrap, nil
}

// openWorkloadIdentity is openIdentity for a long-running command. It accepts expired
// files, keeps a service's identity renewed, and enrolls with the token file if it has to.
func (a *app) openWorkloadIdentity(ctx context.Context, hosts string, from tokenFlags, log *slog.Logger) (identitySource, error) {
	dir, _ := a.identityDir()
	if dir == "" && from.file != "" {
		return nil, usage("--token-file requires --identity or DONA_IDENTITY")
	}
	files, _, openErr := a.openIdentity(svidfile.Options{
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
	token, bootstrap, err := from.source(a)
	if err != nil {
		return nil, err
	}
	config := identity.Config{Hosts: hosts, CAFile: from.caFile, Dir: dir, AllowExpired: true, Log: log}
	if from.file != "" { // DONA_TOKEN may be meant for another command
		config.Token = token
	}
	if from.explicit {
		config.Bootstrap = bootstrap
	}
	if openErr == nil {
		config.CAFile = cmp.Or(config.CAFile, filepath.Join(dir, svidfile.BundleFile)) // never send the token in plaintext
	} else if config.CAFile == "" {
		return nil, usage("%v; to enroll with --token-file, also set --ca-file", openErr)
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	rotating, err := identity.NewRotating(ctx, config)
	if err != nil {
		return nil, noSVID(cmp.Or(config.Bootstrap, hosts), err)
	}
	return rotatingIdentity{rotating}, nil
}

// rotatingIdentity adapts identity.Rotating to identitySource.
type rotatingIdentity struct{ *identity.Rotating }

func (r rotatingIdentity) ID() spiffeid.ID {
	svid, _ := r.Current()
	return svid.ID()
}

func (r rotatingIdentity) Close() error {
	r.Rotating.Close()
	return nil
}
