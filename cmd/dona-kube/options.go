package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/join"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const usage = `Sync the pods of Kubernetes Services with the label dodona/service to Dodona.

Usage:
  dona-kube --bind NAMESPACE/SERVICE [flags]   run the controller
  dona-kube purge [flags]                      remove the endpoints of a stopped controller
  dona-kube ungate --bind NAMESPACE/SERVICE    remove the canary gate from all Deployments
  dona-kube version

Flags:
`

type options struct {
	command, usage string

	hosts                                  []string
	bootstrap, caFile, tokenFile, identity string
	name                                   string

	kubeconfig, variantLabel, listen string
	bindings                         discovery.Bindings
	canary, removeRolledBack         bool
	join                             join.Options
}

func parseOptions(args []string) (o *options, err error) {
	o = new(options)
	flags := pflag.NewFlagSet("dona-kube", pflag.ContinueOnError)
	bind := flags.StringSlice("bind", nil, "allow a namespace to provide a service's endpoints, as `NAMESPACE/SERVICE`; repeatable")
	hosts := flags.String("host", cmp.Or(os.Getenv("DONA_HOST"), "127.0.0.1:7600"), "gRPC addresses of the hosts, comma-separated ($DONA_HOST)")
	flags.StringVar(&o.bootstrap, "bootstrap", cmp.Or(os.Getenv("DONA_BOOTSTRAP"), "127.0.0.1:7601"), "address of the bootstrap listener ($DONA_BOOTSTRAP)")
	flags.StringVar(&o.caFile, "ca-file", os.Getenv("DONA_CA_FILE"), "trust bundle that verifies the bootstrap listener ($DONA_CA_FILE)")
	flags.StringVar(&o.tokenFile, "token-file", "", "service account token or bootstrap token to enroll with")
	flags.StringVar(&o.identity, "identity", os.Getenv("DONA_IDENTITY"), "directory of an SVID to use and renew ($DONA_IDENTITY)")
	flags.StringVar(&o.name, "name", "", "owner of the endpoints (default: NAME of the identity controller/NAME, else kubernetes)")
	flags.StringVar(&o.kubeconfig, "kubeconfig", "", "kubeconfig file (default: $KUBECONFIG, ~/.kube/config, then the pod's service account)")
	flags.StringVar(&o.variantLabel, "variant-label", "dodona/variant", "pod label that contains the variant")
	flags.BoolVar(&o.canary, "canary", false, "run a canary for each update of a Deployment with the readiness gate dodona/promoted")
	flags.BoolVar(&o.removeRolledBack, "remove-rolled-back", false, "delete the pods of a rolled-back canary; requires the chart's admission policy, which denies their replacements")
	joined := flags.StringSlice("join", nil, "add the proxies to the Service of a bound `NAMESPACE/SERVICE` during its canaries; repeatable")
	proxies := flags.String("proxy-pods", "", "the proxies for --join, as `NAMESPACE/LABEL-SELECTOR`")
	flags.StringVar(&o.listen, "listen", "", "address for /healthz, /readyz and, with --canary, /metrics")
	help := flags.BoolP("help", "h", false, "show this help")
	version := flags.Bool("version", false, "show the version")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	switch o.command = strings.Join(flags.Args(), " "); {
	case *help || o.command == "help":
		return &options{command: "help", usage: usage + flags.FlagUsages()}, nil
	case *version || o.command == "version":
		return &options{command: "version"}, nil
	case o.command != "" && o.command != "purge" && o.command != "ungate":
		return nil, fmt.Errorf("unknown command %s", limits.Quote(o.command))
	}
	for address := range strings.SplitSeq(*hosts, ",") {
		o.hosts = append(o.hosts, strings.TrimSpace(address))
	}
	if o.bindings, err = discovery.ParseBindings(*bind); err != nil {
		return nil, fmt.Errorf("--bind %w", err)
	}
	if o.join.Bindings, err = discovery.ParseBindings(*joined); err != nil {
		return nil, fmt.Errorf("--join %w", err)
	}
	o.join.Namespace, o.join.Selector, _ = strings.Cut(*proxies, "/")
	return o, cmp.Or(o.check(), o.checkCanary())
}

func (o *options) checkCanary() error {
	if !o.canary && (o.removeRolledBack || len(o.join.Bindings) > 0) {
		return errors.New("--join and --remove-rolled-back require --canary")
	}
	selector, err := labels.Parse(o.join.Selector)
	for namespace, service := range o.join.Bindings.All() {
		switch {
		case !o.bindings.Has(namespace, service):
			return fmt.Errorf("--join %s/%s requires the same --bind", namespace, service)
		case err != nil, selector.Empty(), len(validation.IsDNS1123Label(o.join.Namespace)) > 0:
			return errors.New("--join requires --proxy-pods NAMESPACE/LABEL-SELECTOR, such as dodona/app=proxy")
		}
	}
	return nil
}

func (o *options) check() error {
	for _, address := range o.hosts {
		if err := limits.Address(address); err != nil {
			return fmt.Errorf("--host %w", err)
		}
	}
	if err := limits.Address(o.bootstrap); err != nil {
		return fmt.Errorf("--bootstrap %w", err)
	}
	if err := limits.OptionalName(o.name); err != nil {
		return fmt.Errorf("--name %w", err)
	}
	switch {
	case len(content.IsLabelKey(o.variantLabel)) > 0:
		return fmt.Errorf("--variant-label must be a label key, got %s", limits.QuoteOrEmpty(o.variantLabel))
	case o.tokenFile != "" && o.caFile == "":
		return errors.New("--token-file requires --ca-file, so that the token is sent only to a verified host")
	case o.command == "purge" && len(o.bindings) > 0:
		return errors.New("purge removes the endpoints of all services and does not accept --bind")
	case o.command == "ungate" && len(o.bindings) == 0:
		return errors.New("ungate requires --bind")
	// Otherwise a bare dona-kube in an admin's shell would empty the real controller's services.
	case o.command == "" && len(o.bindings) == 0 && o.tokenFile == "":
		return errors.New("--bind is required")
	}
	return nil
}
