package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/shellword"
)

// What dona-host init makes in its directory.
const (
	configFile  = "dona.yaml"
	dataFolder  = "data"
	adminFolder = "admin" // an identity's directory for each operator: admin/<name>
)

const defaultOperator = "operator"

// prepare runs dona-host init and dona-host operator: both work on a host's directory.
func prepare(verb string, args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet(verb, flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	var settings initSettings
	if verb == "init" {
		settings.register(flags)
	}
	var req host.OperatorRequest
	if verb == "operator" {
		flags.BoolVar(&req.NewAuthority, "new-authority", false, "")
		flags.BoolVar(&req.NewAttestation, "new-attestation-key", false, "")
	}
	name := &req.Name
	flags.StringVar(name, "name", defaultOperator, "")
	dir, err := "", error(nil)
	if len(args) > 0 && (args[0] == "" || args[0][0] != '-') { // the directory may come before the flags, or after
		dir, args = args[0], args[1:]
	}
	err = flags.Parse(args)
	if err == nil && dir == "" && flags.NArg() == 1 {
		dir = flags.Arg(0)
	} else if err == nil && flags.NArg() > 0 {
		err = fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
		prepareUsage(verb, stdout)
		return exitOK
	case err == nil && dir == "":
		err = errors.New("a directory argument is required")
	case err == nil:
		if wrong := limits.Name(*name); wrong != nil {
			err = fmt.Errorf("--name %w", wrong)
		} else if verb == "init" {
			err = settings.check()
		}
	}
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "dona-host %s: %s; see dona-host %s --help\n", verb, err, verb)
		return exitUsage
	}
	if dir, err = filepath.Abs(dir); err == nil {
		if verb == "init" {
			err = initialise(dir, &settings, *name, stdout, stderr)
		} else {
			err = operator(dir, req, stdout, stderr)
		}
	}
	var wrong *config.Error
	switch {
	case errors.As(err, &wrong):
		return badConfig(stderr, err)
	case err == nil:
		return exitOK
	}
	_, _ = fmt.Fprintf(stderr, "dona-host %s: %s\n", verb, err)
	if errors.Is(err, store.ErrRefused) {
		return exitRefused
	}
	return exitFailed
}

func prepareUsage(verb string, w io.Writer) {
	if verb == "operator" {
		_, _ = fmt.Fprintf(w, `dona-host operator DIR issues a new operator identity for the host in DIR, valid for
identity.operator_ttl. The host may be running, unless you replace a key.

  --name NAME       operator name (%s)
  --new-authority   first replace a lost or expired CA with the one in identity.ca_cert, or
                    with a generated one. All clients must re-enroll with a new token
  --new-attestation-key
                    replace a lost attestation key: the next start loads audit.key_file
                    or generates a key. Verifiers need the new public key
`, defaultOperator)
		return
	}
	_, _ = fmt.Fprintf(w, `dona-host init DIR sets up a host with mTLS in DIR, which must be empty or not exist.
It creates the trust domain's CA, an operator identity, a key that signs plugins, and %s.

  --trust-domain NAME   SPIFFE trust domain (%s)
  --name NAME           operator name (%s)
  --san NAME            DNS name or IP address for the host's certificate; repeatable.
                        127.0.0.1 and ::1 are always included
  --join KEYS           join the cluster in --store instead of creating one. KEYS is a
                        directory with its ca/ and attestation.key
  --plugin-public-key FILE
                        trust the plugin signing keys in FILE instead of creating one, so
                        that the private key is never on this machine

These flags of dona-host are saved in the configuration:
%s`, configFile, config.Defaults().TrustDomain, defaultOperator, initFlagHelp())
}

// initialise makes all of a secured setup, or nothing.
func initialise(dir string, settings *initSettings, name string, stdout, stderr io.Writer) (err error) {
	_, err = os.Lstat(dir)
	fresh := errors.Is(err, fs.ErrNotExist)
	if err := datadir.Prepare(dir); err != nil {
		return err
	}
	there, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	if len(there) > 0 {
		return fmt.Errorf("%w: %s is not empty (contains %s); specify an empty or new directory", store.ErrRefused, dir, there[0].Name())
	}
	defer func() {
		keys, _ := os.ReadDir(filepath.Join(dir, dataFolder, "ca"))
		if err != nil && settings.config.Store != "embedded" && settings.join == "" && len(keys) > 0 {
			err = fmt.Errorf("%w; the store may already use the new CA, so its key was kept; finish with: dona-host operator %s", err, shellword.Quote(dir))
		} else if err != nil { // nothing of it was there before
			for _, made := range []string{configFile, dataFolder, adminFolder, pluginFolder} {
				err = errors.Join(err, os.RemoveAll(filepath.Join(dir, made)))
			}
			if fresh {
				err = errors.Join(err, os.Remove(dir))
			}
		}
	}()
	if err := datadir.WriteFile(filepath.Join(dir, configFile), settings.yaml(filepath.Join(dir, dataFolder))); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(dir, pluginFolder), 0o700); err != nil {
		return err
	}
	if settings.join != "" {
		if err := settings.copyKeys(filepath.Join(dir, dataFolder)); err != nil {
			return err
		}
	}
	o, err := issue(dir, host.OperatorRequest{Name: name, Join: settings.join != ""}, stderr)
	if err != nil {
		return err
	}
	keyAdvice, err := settings.setUpPluginKey(dir, o.NewCluster)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(stdout, `created %[1]s, with
  %[2]s: the configuration
  plugins: the plugin directory
  %[3]s: the host's state; its ca directory contains the CA key, so keep it private
  %[4]s/%[5]s: the identity %[6]s, valid until %[10]s

Now start the host:
  dona-host --config %[7]s

In another terminal, connect as the operator:
  export DONA_IDENTITY=%[8]s%[11]s
  dona services
  dona svid token create --service checkout     (creates a bootstrap token for a workload)

Renew the identity with dona svid renew. If it expires, run this on the host's machine:
  dona-host operator %[9]s --name %[5]s
`, dir, configFile, dataFolder, adminFolder, name, o.ID,
		shellword.Quote(filepath.Join(dir, configFile)), shellword.Quote(filepath.Join(dir, adminFolder, name)), shellword.Quote(dir), o.Expires.UTC().Format(time.RFC3339),
		exportAddress("DONA_HOST", settings.config.GRPCListen, config.Defaults().GRPCListen)+
			exportAddress("DONA_BOOTSTRAP", settings.config.BootstrapListen, config.Defaults().BootstrapListen))
	_, _ = fmt.Fprintf(stdout, "\n%s\n", keyAdvice)
	return nil
}

// exportAddress returns the line that points dona at a listener, if it needs one.
func exportAddress(variable, listen, standard string) string {
	name, port, err := net.SplitHostPort(listen)
	if name == "" || net.ParseIP(name).IsUnspecified() {
		listen = net.JoinHostPort("127.0.0.1", port)
	}
	if err != nil || port == "0" || listen == standard {
		return ""
	}
	return "\n  export " + variable + "=" + shellword.Quote(listen)
}

// operator renews the identity of an operator.
func operator(dir string, req host.OperatorRequest, stdout, stderr io.Writer) error {
	o, err := issue(dir, req, stderr)
	if err != nil {
		return err
	}
	if req.NewAuthority {
		_, _ = fmt.Fprintln(stdout, "replaced the CA; issue a new SVID to every host, operator and workload, and copy the new CA key to all hosts that share the store")
		_, _ = fmt.Fprintln(stdout, `API and bootstrap tokens stay valid; if the key was stolen, revoke those in "dona token list" and "dona svid token list"`)
	}
	_, _ = fmt.Fprintf(stdout, "%s contains the identity %s, valid until %s\n", filepath.Join(dir, adminFolder, req.Name), o.ID, o.Expires.UTC().Format(time.RFC3339))
	return nil
}

// issue has the host in dir issue an operator's identity, and writes it there.
func issue(dir string, req host.OperatorRequest, stderr io.Writer) (*host.Operator, error) {
	c, err := config.Load(filepath.Join(dir, configFile), nil, nil)
	if err != nil {
		return nil, err
	}
	log := hclog.New(&hclog.LoggerOptions{Name: "dona-host", Level: hclog.Warn, Output: stderr})
	o, err := host.IssueOperator(context.Background(), c, req, log)
	if err != nil {
		return nil, err
	}
	at := filepath.Join(dir, adminFolder, req.Name)
	if err := os.MkdirAll(at, 0o700); err != nil {
		return nil, err
	}
	for file, data := range map[string][]byte{"cert.pem": o.Cert, "key.pem": o.Key, "bundle.pem": o.Bundle} {
		if err := datadir.WriteFile(filepath.Join(at, file), data); err != nil {
			return nil, err
		}
	}
	return o, nil
}
