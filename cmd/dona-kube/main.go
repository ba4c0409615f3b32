// Command dona-kube syncs the pods of opted-in Kubernetes Services to Dodona hosts, and can
// run canaries of their Deployments. It is a separate module, so that neither the host nor
// the SDK depends on client-go.
package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc/resolver/dns"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"

	"github.com/dodona-project/dodona/cmd/dona-kube/internal/canary"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/discovery"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/join"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/podends"
	"github.com/dodona-project/dodona/cmd/dona-kube/internal/publish"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func main() { os.Exit(logqueue.Run(execute)) }

// execute runs the command line and returns the exit code.
func execute(stderr io.Writer) int {
	o, err := parseOptions(os.Args[1:])
	if err != nil {
		fmt.Fprintf(stderr, "dona-kube: %v (see dona-kube --help)\n", err)
		return 2
	}
	log := slog.New(slog.NewTextHandler(stderr, nil))
	logqueue.ReportDrops(log.Warn)
	klog.SetSlogLogger(log)
	dns.SetMinResolutionInterval(time.Second) // find a host at its new address promptly
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	switch o.command {
	case "help":
		fmt.Print(o.usage)
	case "version":
		fmt.Println("dona-kube " + buildinfo.Version())
	case "purge":
		err = purge(ctx, o, log)
	case "ungate":
		err = ungate(ctx, o)
	default:
		if err = run(ctx, o, log); ctx.Err() != nil {
			return 0
		}
	}
	if err != nil {
		fmt.Fprintln(stderr, "dona-kube:", err)
		return 1
	}
	return 0
}

func kubeConfig(o *options) (*rest.Config, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = o.kubeconfig
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, new(clientcmd.ConfigOverrides)).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("no Kubernetes cluster is configured; set --kubeconfig, or run in a pod with a service account token")
	} else if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	config.UserAgent = "dona-kube/" + buildinfo.Version()
	return config, nil
}

func run(ctx context.Context, o *options, log *slog.Logger) error {
	config, err := kubeConfig(o)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	publisher, index, mux := &publish.Publisher{Log: log}, discovery.NewIndex(o.bindings, o.variantLabel), http.NewServeMux()
	if o.canary { // before enrollment, because stable pods must not wait for a host
		controller, err := canary.New(config, o.bindings, o.variantLabel, index, log)
		if err != nil {
			return err
		}
		if controller.Join, err = join.New(index.WaitForAPI(config), o.join, log); err != nil {
			return err
		}
		go controller.Join.Run(ctx)
		controller.RemoveRolledBack = o.removeRolledBack
		publisher.Replica = replicaName(config)
		mux.HandleFunc("GET /metrics", controller.ServeMetrics)
		go controller.Run(ctx, publisher.SyncVariants)
	}
	go func() { stop(index.Watch(ctx, config)) }()
	ends := new(podends.History)
	go func() { stop(ends.Watch(ctx, index.WaitForAPI(config))) }()
	if o.listen != "" { // also before enrollment
		server, err := serveProbes(o.listen, mux, publisher.Ready)
		if err != nil {
			return fmt.Errorf("--listen: %w", err)
		}
		defer func() { _ = server.Close() }()
	}
	name, hosts, err := connect(ctx, o, log)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	publisher.Name = name
	publisher.Hosts = clients(hosts, donav1.NewEndpointSyncClient)
	reporter := &podends.Reporter{Name: name, Hosts: clients(hosts, donav1.NewCallersClient), History: ends, Log: log}
	go reporter.Run(ctx)
	log.Info("starting", "version", buildinfo.Version(), "name", publisher.Name, "api_server", config.Host, "bindings", len(o.bindings))
	publisher.Run(ctx, index)
	return context.Cause(ctx)
}

// replicaName identifies the cluster by its address and CA, so that the controller of another
// cluster is never taken for a standby.
func replicaName(config *rest.Config) string {
	ca, _ := os.ReadFile(config.CAFile) // if it is set, the client has already read it
	return fmt.Sprintf("%x/%s", sha256.Sum256(slices.Concat([]byte(config.Host), ca, config.CAData)), rand.Text())
}

func ungate(ctx context.Context, o *options) error {
	config, err := kubeConfig(o)
	if err != nil {
		return err
	}
	return canary.Ungate(ctx, config, o.bindings.Namespaces(), os.Stdout)
}

func purge(ctx context.Context, o *options, log *slog.Logger) error {
	name, hosts, err := connect(ctx, o, log)
	if err != nil {
		return err
	}
	removed, err := (&publish.Publisher{Name: name, Hosts: clients(hosts, donav1.NewEndpointSyncClient), Log: log}).Purge(ctx)
	if err == nil {
		fmt.Printf("removed %d endpoints of controller %s\n", removed, name)
	}
	return err
}

func serveProbes(address string, mux *http.ServeMux, ready func() bool) (*http.Server, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if !ready() {
			http.Error(w, "endpoints are not in sync; see the log", http.StatusServiceUnavailable)
		}
	})
	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second}
	go func() { _ = server.Serve(listener) }()
	return server, nil
}
